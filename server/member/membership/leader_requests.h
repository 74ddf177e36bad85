// MembershipLeader handles membership on the leader: it serves join requests, proposes membership
// changes, grants the restart lock and records each member's acknowledged log index. It does only
// the I/O; the decisions are made by the pure code in server/member/cluster.
//
// Every member has one, on the node's loop. On a follower it only forwards requests to the leader.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/log_limit.h"
#include "proto/internal/peer.pb.h"
#include "server/member/cluster/join_policy.h"
#include "server/member/cluster/reconciler.h"
#include "server/member/cluster/restart_lock.h"
#include "server/member/peer_watch.h"
#include "server/replica/serve_on_loop.h"

namespace kv {

struct MembershipOptions {
  cluster::ReconcilerOptions reconciler;
  // Whether membership follows the platform's desired member count, such as a StatefulSet's
  // replicas. If false, that count is used only to bootstrap.
  bool follows_desired_count = true;
  // How often the leader records each member's acknowledged index in the Raft log.
  absl::Duration acknowledged_interval = absl::Seconds(10);
};

class MembershipLeader {
 public:
  // `self` is sent with each Hello. `options` must outlive this object.
  MembershipLeader(NodeContext& context, const MembershipOptions& options, Replica& replica,
                   KvStateMachine& machine, cluster::NodeStatus self)
      : context_(context),
        options_(options),
        replica_(replica),
        machine_(machine),
        self_(std::move(self)) {}

  // Starts serving the RPCs in server/member/cluster/join.h. Join requests are accepted only once
  // `is_formed` returns true.
  void Start(std::function<bool()> is_formed);
  void Tick();  // Call it about once a second.
  // Sends an RPC to the leader, which may be this member.
  void Ask(const char* method, std::string request, absl::Duration timeout, PeerCompletion caller);

 private:
  using MemberRequest = kvd::internal::MemberRequest;
  // Leader state, which is valid for one term.
  struct Leadership {
    Term term = 0;
    cluster::Reconciler reconciler;
    absl::Duration acknowledged_recorded_at;  // When RecordAcknowledged last ran.
    cluster::RestartLockManager restart_locks{};
    absl::Duration count_read_at = -absl::InfiniteDuration();
    std::vector<std::string> logged{};  // The reconciler's messages of the last tick.
    // For each voter that failed ProbeDisks, the log index that it didn't store in time.
    std::map<MemberId, Index> overdue_entries{};
  };

  void Serve(std::string_view method, const std::string& bytes, absl::Duration timeout,
             PeerCompletion caller);
  bool Leads() const;  // Whether this member is the leader in the term of `leadership_`.

  // Returns a JoinAnswer if no operator has added the process, and this member's peer port is
  // weaker than its client port.
  std::optional<std::string> RefuseAtWeakPort(const cluster::JoinRequest& request);
  Task<std::string> OnJoin(std::string bytes, absl::Duration timeout);  // Yields a JoinAnswer.
  // These two yield a MemberResponse.
  Task<std::string> OnLeave(MemberRequest request, absl::Duration timeout);
  Task<std::string> OnRestartLockRequest(MemberRequest request, absl::Duration timeout);
  Task<> ProbeDisks(MemberId stopping, absl::Duration timeout);
  bool IsStalled(MemberId id, const ReplicaStatus& status) const;
  cluster::RestartLockManager::Facts RestartLockFacts() const;
  void RevokeOverdueRestartLock();

  void Reconcile(const ReplicaStatus& status);
  void Change(raft::MemberChange change, const std::string& description);
  // Returns the source of the desired member count, or null if membership does not follow one.
  cluster::DesiredCountSource* CountSource() const;
  void ReadCount();
  void RecordAcknowledged(const ReplicaStatus& status);

  NodeContext& context_;
  const MembershipOptions& options_;
  Replica& replica_;
  KvStateMachine& machine_;
  const cluster::NodeStatus self_;
  std::optional<Leadership> leadership_;
  std::function<bool()> is_formed_;
  // Each flag is true while its request is outstanding, even if the term has changed.
  bool changing_members_ = false;
  bool revoking_lock_ = false;
  bool reading_count_ = false;
  LogLimit rejection_log_limit_;
};

}  // namespace kv
