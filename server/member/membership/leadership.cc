#include "server/member/membership/leadership.h"

#include <fmt/format.h>

#include <algorithm>
#include <memory>
#include <utility>

#include "base/status.h"
#include "server/raft/members.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kLeaderTimeout = absl::Seconds(5);
// A voter's disk counts as hung if it stores an entry this much later than the quorum did,
constexpr absl::Duration kDiskProbeTimeout = absl::Seconds(2);
// or if entries have waited this long to be applied, because its log will soon be full.
constexpr absl::Duration kStalledApplyDelay = absl::Seconds(2);
constexpr absl::Duration kDiskProbeInterval = absl::Milliseconds(20);

// The last log index that the leader knows `id` to have stored, or nullopt if it isn't connected.
std::optional<Index> StoredBy(MemberId id, const ReplicaStatus& status) {
  if (id == status.core.leader) return status.stable_index;
  const auto follower = std::ranges::find(status.followers, id, &raft::FollowerStatus::id);
  if (follower == status.followers.end() || !follower->connected()) return std::nullopt;
  return follower->match;
}

}  // namespace

absl::Status NotLeading() { return Unavailable("this member is not the leader"); }

std::string_view DescribeFailure(const MembersResult& result) {
  return result.error == ReplicaError::kNotAccepted ? raft::Describe(result.refusal)
                                                    : Describe(result.error);
}

bool Leadership::Leads() const {
  const raft::CoreStatus core = replica_.Status().core;
  return tenure_ && core.role == raft::Role::kLeader && core.term == tenure_->term;
}

void Leadership::Tick() {
  const ReplicaStatus status = replica_.Status();
  if (status.core.role != raft::Role::kLeader || !status.core.established) return tenure_.reset();
  const absl::Duration now = context_.runtime.Uptime();
  if (!tenure_ || tenure_->term != status.core.term) {
    tenure_.emplace(Tenure{.term = status.core.term,
                           .reconciler = cluster::Reconciler(options_.reconciler),
                           .acknowledged_recorded_at = now});
  }
  Reconcile(status);
  if (now - tenure_->count_read_at >= options_.reconciler.membership_timeout ||
      tenure_->reconciler.WantsCount()) {
    context_.StartNow(ReadCount());
  }
  context_.StartNow(RevokeOverdueRestartLock());
  if (now - tenure_->acknowledged_recorded_at >= options_.acknowledged_interval) {
    tenure_->acknowledged_recorded_at = now;
    RecordAcknowledged(status);
  }
}

// Membership changes.

void Leadership::Reconcile(const ReplicaStatus& status) {
  const raft::CoreStatus& core = status.core;
  const std::optional<RestartLock> held = HeldRestartLock(*machine_.store().maintenance());
  cluster::Reconciler::Facts facts{.now = context_.runtime.Uptime(),
                                   .self = replica_.id(),
                                   .members = core.members,
                                   .settled = core.members_committed && !core.members.IsJoint() &&
                                              core.successor == 0 && !changing_members_,
                                   .commit = status.commit,
                                   .followers = status.followers,
                                   .restart_lock_holder = held ? held->member_id() : 0};
  for (const MemberId id : core.members.All()) {
    if (!core.members.IsVoter(id) && !IsStandby(core.members, id)) continue;
    const bool known = status.health_stats && status.health_stats->members.contains(id);
    const HealthStats health_stats =
        known ? status.health_stats->members.at(id) : HealthStats{.available = false};
    if (!health_stats.available) facts.unfit.insert(id);
    if (IsStalled(id, status)) facts.stalled.insert(id);
    if (health_stats.slow ||
        (health_stats.disk && health_stats.disk->IsTooSmallFor(machine_.data_bytes())))
      facts.weak.insert(id);
  }
  cluster::Reconciler::Output output = tenure_->reconciler.Tick(facts);
  // Log only the messages that are new since the last tick.
  for (const std::string& message : output.messages) {
    if (std::ranges::count(tenure_->logged, message) == 0) context_.Info(message);
  }
  tenure_->logged = std::move(output.messages);
  if (output.change) context_.StartNow(Change(*std::move(output.change), output.description));
  if (!output.successors.empty()) replica_.AnnounceRemoval(std::move(output.successors));
}

Task<> Leadership::Change(raft::MemberChange change, std::string description) {
  changing_members_ = true;
  context_.Info(description);
  const MembersResult result = co_await context_.AwaitOnLoop<MembersResult>([&](auto done) {
    replica_.ChangeMembers(std::move(change), kLeaderTimeout, std::move(done));
  });
  changing_members_ = false;
  if (result.error != ReplicaError::kNone) {
    context_.Info(fmt::format("membership change failed and will be retried: {}: {}", description,
                              DescribeFailure(result)));
  }
  co_return absl::OkStatus();
}

void Leadership::RequestLeave(MemberId id) {
  tenure_->reconciler.RequestLeave(context_.runtime.Uptime(), id);
  context_.StartNow(ReadCount());
}

cluster::DesiredCountSource* Leadership::CountSource() const {
  return options_.follows_desired_count ? context_.config.desired : nullptr;
}

Task<> Leadership::ReadCount() {
  if (CountSource() == nullptr || reading_count_) co_return absl::OkStatus();
  reading_count_ = true;
  // A leave request is confirmed only by a count that was read after it. So take the timestamp
  // before the read, in case a request arrives while the read is in flight.
  const absl::Duration asked = context_.runtime.Uptime();
  tenure_->count_read_at = asked;
  const cluster::DesiredCount desired = co_await context_.AwaitOnLoop<cluster::DesiredCount>(
      [&](auto done) { CountSource()->Read(std::move(done)); });
  reading_count_ = false;
  if (tenure_) tenure_->reconciler.CountRead(asked, desired);
  co_return absl::OkStatus();
}

// Hung disks.

Task<> Leadership::ProbeDisks(MemberId stopping, absl::Duration timeout) {
  const Term term = tenure_->term;
  std::map<MemberId, Index> unchanged;  // This command never lowers an index.
  for (const MemberId id : replica_.Status().core.members.All()) unchanged[id] = 0;
  const ProposalResult result = co_await context_.AwaitOnLoop<ProposalResult>([&](auto done) {
    replica_.Commit(AcknowledgedCommand(unchanged), timeout, std::move(done));
  });
  if (result.error != ReplicaError::kNone) co_return Unavailable(Describe(result.error));
  const Index probe = std::max(result.position.index, replica_.Status().commit);
  const absl::Duration deadline = context_.runtime.Uptime() + kDiskProbeTimeout;
  while (Leads() && tenure_->term == term) {
    const ReplicaStatus status = replica_.Status();
    std::vector<MemberId> late = status.core.members.voters;
    std::erase_if(late, [&](MemberId id) {
      return id == stopping || StoredBy(id, status).value_or(probe) >= probe;
    });
    if (late.empty() || context_.runtime.Uptime() >= deadline) {
      for (const MemberId id : late) tenure_->overdue_entries[id] = probe;
      co_return absl::OkStatus();
    }
    co_await context_.Sleep(kDiskProbeInterval);
  }
  co_return NotLeading();
}

bool Leadership::IsStalled(MemberId id, const ReplicaStatus& status) const {
  const auto overdue = tenure_->overdue_entries.find(id);
  if (overdue != tenure_->overdue_entries.end() && StoredBy(id, status) < overdue->second) {
    return true;
  }
  return status.health_stats && status.health_stats->members.contains(id) &&
         status.health_stats->members.at(id).last_apply_delay >= kStalledApplyDelay;
}

// The restart lock.

cluster::RestartLockManager::Facts Leadership::RestartLockFacts() const {
  return {.now = context_.runtime.Uptime(),
          .members = machine_.members(),
          .activities = tenure_->reconciler.activities(),
          .held = HeldRestartLock(*machine_.store().maintenance())};
}

cluster::RestartLockManager::Decision Leadership::DecideRestartLock(const RestartLock& wanted) {
  return tenure_->restart_locks.DecideRequest(wanted, RestartLockFacts());
}

Task<> Leadership::RevokeOverdueRestartLock() {
  const std::optional<RestartLock> overdue = tenure_->restart_locks.Overdue(RestartLockFacts());
  if (!overdue || revoking_lock_) co_return absl::OkStatus();
  revoking_lock_ = true;
  context_.Info(fmt::format("revoking the restart lock: member={:x}", overdue->member_id()));
  co_await context_.AwaitOnLoop<ProposalResult>([&](auto done) {
    replica_.Propose(RestartLockCommand(*overdue, /*given_back=*/true), kLeaderTimeout,
                     std::move(done), Replica::Route::kThisLeader);
  });
  revoking_lock_ = false;
  co_return absl::OkStatus();
}

// Lost entries.

// Records in the Raft log the highest committed index that each member has acknowledged. Any member
// can then detect a peer that has lost entries, because it was restored from an old copy or its
// disk dropped synced data. Such a peer must not vote, because it could elect a leader that lacks a
// committed entry. Losses since the latest record can be detected only by the leader.
void Leadership::RecordAcknowledged(const ReplicaStatus& status) {
  const std::shared_ptr<const MaintenanceState> state = machine_.store().maintenance();
  std::map<MemberId, Index> matched = {{replica_.id(), status.stable_index}};
  for (const raft::FollowerStatus& peer : status.followers) matched.emplace(peer.id, peer.match);
  std::map<MemberId, Index> next;
  bool advanced = false;
  for (const MemberId id : status.core.members.All()) {
    const Index recorded = AcknowledgedIndex(*state, id);
    next[id] = std::max(recorded, std::min(matched[id], status.commit));
    // Each record is a log entry too, so ignore an advance of one. Otherwise an idle cluster would
    // write records forever.
    advanced |= next[id] > recorded + 1;
  }
  if (!advanced || next.size() < 2) return;
  // No retry: if the entry is lost, the next call proposes it again.
  replica_.Propose(
      AcknowledgedCommand(next), kLeaderTimeout, [](ProposalResult) {},
      Replica::Route::kThisLeader);
}

}  // namespace kv
