// Membership looks after the place of a running member in its cluster. It publishes the member's
// name, addresses and voter limit, reads and writes the marker, asks the leader before the process
// stops, and ends the process when the member was removed. It owns the leader's side
// (membership_leader.h).
//
// It runs on the node's loop. AskPermit is thread-safe; it calls `done` once, on that loop or
// when the loop stops.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "base/log_limit.h"
#include "server/member/cluster/lone_voter.h"
#include "server/member/cluster/marker_protocol.h"
#include "server/member/data_directory.h"
#include "server/member/membership_leader.h"

namespace kv {

class Membership {
 public:
  // `options` must outlive this object.
  Membership(NodeContext& context, const MembershipOptions& options, DataDirectory& disk,
             Replica& replica, KvMachine& machine, const cluster::NodeStatus& self);

  // Calls `formed` with OK when clients may be served (server/member/cluster/marker_protocol.h), or
  // with FAILED_PRECONDITION if the marker names another cluster. Calls `superseded` with the id of
  // a cluster that has replaced this member's cluster.
  void Start(std::function<void(absl::Status)> formed, std::function<void(uint64_t)> superseded);

  // Keeps asking the members that did not answer when this single voter started, and ends their
  // quarantine as they do. Ends the process if one of them proves that the disk was an old copy.
  void Confirm(cluster::Unconfirmed unconfirmed);

  // Gets FAILED_PRECONDITION if the leader refuses for now, and another error if none responds.
  using Answered = absl::AnyInvocable<void(absl::Status) &&>;
  // Asks for the permit to stop this process. With kLeave, it succeeds once the member is removed.
  void AskPermit(cluster::PermitReason reason, Answered done);

 private:
  void Tick();
  void LogMissingLeader(const ReplicaStatus& status);
  void Publish(const raft::CoreStatus& core);
  void ReuseAddresses(const raft::Members& members);
  void AskUnconfirmed();
  void OnUnconfirmedStatus(const Seen& seen);
  void AskCaller(const std::string& request);
  void OnCallerStatus(const Seen& seen);
  std::string FindEvidence(const Seen& seen);
  void AskWhetherRemoved(const ReplicaStatus& status);
  void AskWhetherRemoved(MemberId other);
  void ReturnOwnPermit();
  void TickMarker();
  void CarryOut(const cluster::MarkerProtocol::Output& output);

  NodeContext& context_;
  const MembershipOptions& options_;
  DataDirectory& disk_;
  Replica& replica_;
  KvMachine& machine_;
  MembershipLeader leader_;
  kvd::internal::MemberRequest request_;  // Identifies this process in its requests.
  raft::Members last_members_;            // What ReuseAddresses saw last.
  bool publishing_ = false;
  bool returning_permit_ = false;
  bool removed_ = false;  // Another member has reported the removal.
  size_t asked_ = 0;      // The number of periodic calls of AskWhetherRemoved.
  absl::Duration asked_at_;
  LogLimit leaderless_log_limit_;
  cluster::Unconfirmed unconfirmed_;
  int open_callers_ = 0;  // The callers that have not answered yet.
  LogLimit quarantine_log_limit_;
  std::optional<cluster::MarkerProtocol> marker_protocol_;  // Empty if there is no marker.
  std::function<void(absl::Status)> formed_;
  std::function<void(uint64_t)> superseded_;
  LogLimit marker_log_limit_;
};

}  // namespace kv
