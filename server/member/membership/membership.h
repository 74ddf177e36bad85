// Membership maintains a running member's registration in its cluster. It publishes the member's
// name, URLs and voter limit, keeps the bootstrap marker up to date, acquires the restart lock
// before a shutdown, and exits the process once the member has been removed. It also owns the
// leader-side logic (leader_requests.h).
//
// It runs on the node's loop. RequestRestartLock is thread-safe; it calls `done` once, on that loop
// or when the loop stops.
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
#include "server/member/membership/leader_requests.h"

namespace kv {

class Membership {
 public:
  // `options` must outlive this object.
  Membership(NodeContext& context, const MembershipOptions& options, DataDirectory& disk,
             Replica& replica, KvStateMachine& machine, const cluster::NodeStatus& self);

  // Calls `formed` with OK once clients may be served (server/member/cluster/marker_protocol.h), or
  // with FAILED_PRECONDITION if the bootstrap marker names another cluster. Calls `superseded` with
  // the new cluster's ID if this member's cluster has been replaced.
  void Start(std::function<void(absl::Status)> formed, std::function<void(uint64_t)> superseded);

  // Polls the members that were unreachable when this sole voter started, and resumes replication
  // to each one that responds. Exits if a response proves that this data directory is an old copy.
  void Confirm(cluster::Unconfirmed unconfirmed);

  // The callback gets FAILED_PRECONDITION if the leader rejects the request for now, or another
  // error if no leader responds.
  using Answered = absl::AnyInvocable<void(absl::Status) &&>;
  // Asks the leader for the restart lock, which lets members restart one at a time. With kLeave, it
  // asks to be removed from the cluster instead, and succeeds once that has happened.
  void RequestRestartLock(cluster::StopReason reason, Answered done);

 private:
  void Tick();
  void LogMissingLeader(const ReplicaStatus& status);
  void Publish(const raft::CoreStatus& core);
  void ReuseAddresses(const raft::Members& members);
  void AskUnconfirmed();
  void OnUnconfirmedStatus(const PeerStatuses& seen);
  void AskCaller(const std::string& request);
  void OnCallerStatus(const PeerStatuses& seen);
  std::string FindEvidence(const PeerStatuses& seen);
  void AskWhetherRemoved(const ReplicaStatus& status);
  void AskWhetherRemoved(MemberId other);
  void ReleaseOwnRestartLock();
  void TickMarker();
  void CarryOut(const cluster::BootstrapMarkerProtocol::Output& output);

  NodeContext& context_;
  const MembershipOptions& options_;
  DataDirectory& disk_;
  Replica& replica_;
  KvStateMachine& machine_;
  MembershipLeader leader_;
  kvd::internal::MemberRequest request_;  // Identifies this process in its requests.
  raft::Members last_members_;            // The member list at the last call of ReuseAddresses.
  bool publishing_ = false;
  bool releasing_lock_ = false;
  bool removed_ = false;       // A peer has reported that this member was removed.
  size_t removal_checks_ = 0;  // Selects the next peer for AskWhetherRemoved, round-robin.
  absl::Duration last_removal_check_at_;
  LogLimit leaderless_log_limit_;
  cluster::Unconfirmed unconfirmed_;
  int caller_checks_ = 0;  // The number of AskCaller requests in flight.
  LogLimit quarantine_log_limit_;
  std::optional<cluster::BootstrapMarkerProtocol> marker_protocol_;  // Empty if there is no marker.
  std::function<void(absl::Status)> on_formed_;
  std::function<void(uint64_t)> on_superseded_;
  LogLimit marker_log_limit_;
};

}  // namespace kv
