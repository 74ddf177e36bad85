// Leadership holds what a leader knows about its members during one term, and does its periodic
// work: it proposes the reconciler's membership changes, revokes an overdue restart lock, and
// records each member's acknowledged log index. Every member has one, which is idle on a follower.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "server/member/cluster/reconciler.h"
#include "server/member/cluster/restart_lock.h"
#include "server/member/context.h"

namespace kv {

struct MembershipOptions {
  cluster::ReconcilerOptions reconciler;
  // Whether membership follows the platform's desired member count, such as a StatefulSet's
  // replicas. If false, that count is used only to bootstrap.
  bool follows_desired_count = true;
  // How often the leader records each member's acknowledged index in the Raft log.
  absl::Duration acknowledged_interval = absl::Seconds(10);
};

absl::Status NotLeading();  // The error for a request that only the leader can serve.
std::string_view DescribeFailure(const MembersResult& result);

class Leadership {
 public:
  // `options` must outlive this object.
  Leadership(NodeContext& context, const MembershipOptions& options, Replica& replica,
             KvStateMachine& machine)
      : context_(context), options_(options), replica_(replica), machine_(machine) {}

  void Tick();         // Call it about once a second.
  bool Leads() const;  // Whether this member still leads in the term of the last Tick.
  // Returns the source of the desired member count, or null if membership does not follow one.
  cluster::DesiredCountSource* CountSource() const;

  // The remaining functions require Leads(), so check it again after every co_await.

  const cluster::Reconciler& reconciler() const { return tenure_->reconciler; }
  // The reconciler removes the member later, if the desired member count confirms the scale-down.
  void RequestLeave(MemberId id);
  cluster::RestartLockManager::Decision DecideRestartLock(const RestartLock& wanted);
  // Commits an entry that changes nothing, and waits for the voters other than `stopping` to store
  // it. Those that don't count as stalled until they have. A voter with a hung disk still answers
  // heartbeats, so in an idle cluster only a write can reveal it. On success, this member still
  // leads.
  Task<> ProbeDisks(MemberId stopping, absl::Duration timeout);

 private:
  // The state that is valid for one term.
  struct Tenure {
    Term term = 0;
    cluster::Reconciler reconciler;
    absl::Duration acknowledged_recorded_at;  // When RecordAcknowledged last ran.
    cluster::RestartLockManager restart_locks{};
    absl::Duration count_read_at = -absl::InfiniteDuration();
    std::vector<std::string> logged{};  // The reconciler's messages of the last tick.
    // For each voter that failed ProbeDisks, the log index that it didn't store in time.
    std::map<MemberId, Index> overdue_entries{};
  };

  void Reconcile(const ReplicaStatus& status);
  bool IsStalled(MemberId id, const ReplicaStatus& status) const;
  Task<> Change(raft::MemberChange change, std::string description);
  Task<> ReadCount();
  cluster::RestartLockManager::Facts RestartLockFacts() const;
  Task<> RevokeOverdueRestartLock();
  void RecordAcknowledged(const ReplicaStatus& status);

  NodeContext& context_;
  const MembershipOptions& options_;
  Replica& replica_;
  KvStateMachine& machine_;
  std::optional<Tenure> tenure_;
  // Each flag is true while its request is outstanding, even if the term has changed.
  bool changing_members_ = false;
  bool revoking_lock_ = false;
  bool reading_count_ = false;
};

}  // namespace kv
