#include "server/replica/leader_policy.h"

#include <fmt/format.h>

#include <algorithm>
#include <tuple>

#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr int kSlowRounds = 3;
// How many one-second rounds to wait before transferring leadership to a voter with a higher
// priority. This gives test syncs time to refresh the median latency of an idle disk.
constexpr int kPriorityRounds = 5;
constexpr int kRoutineStallRounds = 30;
// Recorded peak delays are multiplied by this each second, so they fall to 25% in about 12 minutes.
constexpr double kPeakDecay = 0.998;
constexpr int kForcedRetryElectionTimeouts = 3;
constexpr int kFailuresMax = 6;
constexpr absl::Duration kFailureLifetime = absl::Minutes(10);
constexpr absl::Duration kCooldownDuration = absl::Minutes(10);
constexpr absl::Duration kFreshSyncAgeMax = absl::Milliseconds(1500);
// A member counts as under load once its CPU use or its throttled fraction reaches this value.
constexpr double kLoadThreshold = 0.1;
constexpr absl::Duration kLoadExpiryDelay = absl::Seconds(10);

// Returns 5 seconds if there were no failures. Otherwise it doubles from 30 seconds to 16 minutes.
absl::Duration BackOffAfter(int failures) {
  if (failures == 0) return absl::Seconds(5);
  return absl::Seconds(15 << std::min(failures, kFailuresMax));
}

// Whether the member's running sync is slow and has already taken twice as long as usual.
bool SyncIsOverdue(const HealthStats& health_stats) {
  const absl::Duration usual = std::min(health_stats.sync_time.value_or(kSlowDisk), kSevereDelay);
  return health_stats.sync_pending > std::max(kSlowDisk, 2 * usual);
}

// Returns a member's disk or apply delay. For the disk, DelayOf returns only the median, whereas
// this also counts a long sync that is still running.
absl::Duration CurrentDelay(SlowCause cause, const HealthStats& health_stats) {
  if (cause == SlowCause::kApply) return health_stats.apply_delay.value_or(absl::ZeroDuration());
  return std::max(health_stats.sync_time.value_or(absl::ZeroDuration()), health_stats.sync_pending);
}

bool IsHealthy(MemberId id, const LeaderPolicy::Facts& facts) {
  const auto at = facts.health_stats.find(id);
  return at != facts.health_stats.end() && at->second.available && !at->second.slow &&
         !FindSlowness(id, facts.health_stats, facts.members);
}

bool ReachesQuorum(MemberId id, const LeaderPolicy::Facts& facts) {
  return facts.health_stats.contains(id) &&
         VotersReached(id, facts.health_stats, facts.members) > facts.members.voters.size() / 2;
}

// Ranks a voter as a successor, regardless of the reason for the transfer. A greater value is
// better.
std::tuple<bool, size_t, uint32_t> RankOf(MemberId id, const LeaderPolicy::Facts& facts) {
  if (!ReachesQuorum(id, facts)) return {};
  return {IsHealthy(id, facts), VotersReached(id, facts.health_stats, facts.members),
          facts.health_stats.at(id).priority};
}

bool IsEligibleSuccessor(const raft::FollowerStatus& follower, LeaderPolicy::Cause cause,
                         const LeaderPolicy::Facts& facts) {
  if (!follower.active || !std::ranges::binary_search(facts.members.voters, follower.id)) {
    return false;
  }
  if (cause == LeaderPolicy::Cause::kRemoval) return facts.remaining.contains(follower.id);
  // A corrupt leader can still serve, so it only steps down for a healthier voter (a lower value).
  if (cause == LeaderPolicy::Cause::kCorruption) {
    return follower.connected() && follower.health && *follower.health < facts.health;
  }
  return true;
}

}  // namespace

std::string MemberDisplayName(const raft::Members& members, MemberId id) {
  const std::optional<MemberRecord> record = RecordOf(members, id);
  return record && !record->name.empty() ? record->name : fmt::format("{:x}", id);
}

LeaderPolicy::LeaderPolicy(MemberId self, absl::Duration election_timeout, absl::Duration now)
    : self_(self), election_timeout_(election_timeout), backoff_until_(now + BackOffAfter(0)) {}

void LeaderPolicy::Observe(Facts& facts) {
  const absl::Duration now = facts.now;
  ObserveSlowness(facts);
  ObserveCooldown(facts);
  HealthStats& own = facts.health_stats.at(self_);
  if (own.slow) backoff_until_ = now + BackOffAfter(failures_);
  own.backoff_expired = now >= backoff_until_;
  // Forget one past failure each time this member has stayed out of backoff for kFailureLifetime.
  if (!own.backoff_expired) {
    forget_failure_at_ = now + kFailureLifetime;
  } else if (now >= forget_failure_at_) {
    if (failures_ > 0) --failures_;
    forget_failure_at_ = now + kFailureLifetime;
  }
  const bool has_candidate =
      facts.stable_leader && BestVoluntaryTransfer(facts, /*ready_only=*/false);
  candidate_rounds_ = has_candidate ? candidate_rounds_ + 1 : 0;
  if (!has_candidate && now >= retry_at_ + kFailureLifetime) attempts_ = 0;
}

void LeaderPolicy::ObserveSlowness(Facts& facts) {
  std::erase_if(peaks_, [&](const auto& peak) { return !facts.members.IsVoter(peak.first.first); });
  for (auto& [key, peak] : peaks_) peak *= kPeakDecay;
  for (const auto& [id, health_stats] : facts.health_stats) {
    if (id == self_ || !facts.members.IsVoter(id)) continue;
    for (const SlowCause cause : {SlowCause::kDisk, SlowCause::kApply}) {
      absl::Duration& peak = peaks_[{id, cause}];
      peak = std::max(peak, CurrentDelay(cause, health_stats));
    }
  }
  const Slowness found = FindSlowness(self_, facts.health_stats, facts.members);
  // A stall that was already reported as an outlier stays reported, even if it now looks routine.
  const bool reported = slowness_.outlier && outlier_rounds_ >= kSlowRounds;
  slow_rounds_ = found ? slow_rounds_ + 1 : 0;
  outlier_rounds_ = found.outlier ? outlier_rounds_ + 1 : 0;
  hung_rounds_ = facts.disk_hangs ? hung_rounds_ + 1 : 0;
  const bool routine = !reported && IsRoutineStall(found, outlier_rounds_, facts);
  slowness_ = routine ? Slowness() : found;
  facts.health_stats.at(self_).slow = slow_rounds_ >= kSlowRounds ? slowness_ : Slowness();
}

// Whether this member's stall is routine and should be ignored. Identical disks stall at different
// times, for example when RocksDB flushes, so each would look like an outlier in turn. A stall is
// therefore routine if some voter that is much faster right now has recently had a similar one.
// After kRoutineStallRounds, no stall is routine.
bool LeaderPolicy::IsRoutineStall(const Slowness& stall, int rounds, const Facts& facts) const {
  if (rounds >= kRoutineStallRounds) return false;
  return std::ranges::any_of(facts.health_stats, [&](const auto& member) {
    const auto peak = peaks_.find({member.first, stall.cause});
    return peak != peaks_.end() && peak->second * kOutlierFactor > stall.delay &&
           CurrentDelay(stall.cause, member.second) * kOutlierFactor <= stall.delay;
  });
}

void LeaderPolicy::ObserveCooldown(Facts& facts) {
  const absl::Duration now = facts.now;
  HealthStats& own = facts.health_stats.at(self_);
  if (std::max(own.cpu.use, own.cpu.throttled) >= kLoadThreshold)
    loaded_until_ = now + kLoadExpiryDelay;
  // Adopt another member's cooldown if it ends later than the current one.
  for (const auto& [id, other] : facts.health_stats) {
    if (id == self_ || now + other.cooldown <= std::max(now, cooldown_until_)) continue;
    cooldown_until_ = now + std::min(other.cooldown, kCooldownDuration);
    overload_ = other.overload;
    owns_cooldown_ = false;
  }
  // Only the member that began a cooldown announces it. If the others echoed it back, each
  // message's latency would push the end of the cooldown further out.
  own.cooldown = owns_cooldown_ ? std::max(cooldown_until_, now) - now : absl::ZeroDuration();
  own.overload = overload_;
}

std::optional<LeaderPolicy::Transfer> LeaderPolicy::Decide(const Facts& facts) const {
  if (std::optional<Transfer> forced = ForcedTransfer(facts)) return forced;
  return VoluntaryTransfer(facts);
}

std::optional<LeaderPolicy::Transfer> LeaderPolicy::ForcedCause(const Facts& facts) const {
  const auto because = [&](Cause cause, std::string_view text) {
    return Transfer{.cause = cause,
                    .reason = fmt::format("{} {}", MemberDisplayName(facts.members, self_), text)};
  };
  if (facts.shutting_down) return because(Cause::kShutdown, "is stopping");
  if (!facts.remaining.empty()) return because(Cause::kRemoval, "is leaving the cluster");
  const Slowness hang{SlowCause::kDisk, facts.health_stats.at(self_).sync_pending};
  // Raft notices the end of a hang only at its next tick, so check that the sync is still running.
  if (facts.disk_hangs && hang.delay >= election_timeout_ &&
      !IsRoutineStall(hang, hung_rounds_, facts)) {
    return because(Cause::kHungDisk, "has an unresponsive disk");
  }
  if (facts.health != raft::Health::kHealthy)
    return because(Cause::kCorruption, "has disk corruption");
  return std::nullopt;
}

std::optional<LeaderPolicy::Transfer> LeaderPolicy::ForcedTransfer(const Facts& facts) const {
  std::optional<Transfer> transfer = ForcedCause(facts);
  if (!transfer) return std::nullopt;
  if (transfer->cause == forced_cause_ && facts.now < forced_retry_at_) return std::nullopt;
  // Rank the followers first by what Raft knows (least corrupt, then caught up), and only then by
  // RankOf, whose statistics may be a second old.
  const auto key = [&](const raft::FollowerStatus& follower) {
    const int corruption = static_cast<int>(follower.health.value_or(raft::Health::kHealthy));
    const bool caught_up = follower.connected() && follower.match >= facts.commit;
    return std::tuple(-corruption, caught_up, RankOf(follower.id, facts), follower.match);
  };
  const raft::FollowerStatus* best = nullptr;
  for (const raft::FollowerStatus& follower : facts.followers) {
    if (!IsEligibleSuccessor(follower, transfer->cause, facts)) continue;
    if (best == nullptr || key(follower) > key(*best)) best = &follower;
  }
  if (best == nullptr) return std::nullopt;
  transfer->to = best->id;
  return transfer;
}

std::optional<LeaderPolicy::Transfer> LeaderPolicy::VoluntaryTransfer(const Facts& facts) const {
  if (!facts.stable_leader || candidate_rounds_ < kSlowRounds || facts.now < retry_at_) {
    return std::nullopt;
  }
  std::optional<Transfer> transfer = BestVoluntaryTransfer(facts, /*ready_only=*/true);
  if (!transfer) return std::nullopt;
  if (transfer->cause == Cause::kSlow) {
    if (slow_rounds_ < kSlowRounds) return std::nullopt;
    return transfer;
  }
  // Wait longer if a voter with a higher priority may be ready soon, to avoid a second transfer.
  const bool better_voter_exists = std::ranges::any_of(facts.members.voters, [&](MemberId id) {
    return IsHealthy(id, facts) &&
           facts.health_stats.at(id).priority > facts.health_stats.at(transfer->to).priority;
  });
  const int required_rounds = better_voter_exists ? 2 * kPriorityRounds : kPriorityRounds;
  if (candidate_rounds_ < required_rounds) return std::nullopt;
  return transfer;
}

std::optional<LeaderPolicy::Transfer> LeaderPolicy::BestVoluntaryTransfer(const Facts& facts,
                                                                          bool ready_only) const {
  // Prefer successors that are out of backoff and have a nonzero priority. A leader with priority 0
  // would soon step down again, so it is no better than one in backoff.
  const auto key = [&](MemberId id) {
    const HealthStats& health_stats = facts.health_stats.at(id);
    return std::pair(health_stats.backoff_expired && health_stats.priority > 0, RankOf(id, facts));
  };
  std::optional<Transfer> best;
  for (const MemberId id : facts.members.voters) {
    if (id == self_ || !IsHealthy(id, facts) || !ReachesQuorum(id, facts)) continue;
    std::optional<Transfer> transfer = VoluntaryTransferTo(id, facts);
    if (!transfer) continue;
    if (ready_only && (IsBlockedByLoad(*transfer, facts) || !CanTakeOver(*transfer, facts)))
      continue;
    if (!best || key(id) > key(best->to)) best = std::move(transfer);
  }
  return best;
}

std::optional<LeaderPolicy::Transfer> LeaderPolicy::VoluntaryTransferTo(MemberId to,
                                                                        const Facts& facts) const {
  const auto name = [&](MemberId id) { return MemberDisplayName(facts.members, id); };
  HealthStats own = facts.health_stats.at(self_);
  if (slowness_.outlier) {
    own.slow = slowness_;
    const auto delay = DelayOf(slowness_.cause, to, facts.health_stats, facts.members);
    if (delay && *delay * kOutlierFactor <= slowness_.delay) {
      return Transfer{to, Cause::kSlow,
                      fmt::format("{} has {}", name(self_), DescribeSlowness(own))};
    }
  }
  const uint32_t priority = facts.health_stats.at(to).priority;
  // Reject a successor that reaches fewer voters, because a voter that it can't reach would have no
  // leader and couldn't serve its clients.
  const bool reaches_fewer = VotersReached(to, facts.health_stats, facts.members) <
                             VotersReached(self_, facts.health_stats, facts.members);
  if (priority <= own.priority || reaches_fewer) return std::nullopt;
  return Transfer{to, Cause::kPriority,
                  fmt::format("{} has a higher leader priority ({}) than {} ({})", name(to),
                              priority, name(self_), own.priority)};
}

Slowness LeaderPolicy::SlownessThatCaused(const Transfer& transfer) const {
  return transfer.cause == Cause::kSlow ? slowness_ : Slowness();
}

// Whether to suppress a transfer because the load, and so the slowness, would just move to the new
// leader. During the cooldown that follows one transfer under load, only a real fault (a much worse
// delay, or a newly slow disk) justifies another.
bool LeaderPolicy::IsBlockedByLoad(const Transfer& transfer, const Facts& facts) const {
  if (facts.now >= loaded_until_) return false;
  const bool self_is_last_resort = facts.health_stats.at(self_).priority == 0;
  const bool successor_is_last_resort = facts.health_stats.at(transfer.to).priority == 0;
  // A leader with priority 0 steps down for a member with a higher priority, even in a cooldown.
  if (self_is_last_resort && !successor_is_last_resort) return false;
  const Slowness slow = SlownessThatCaused(transfer);
  // Avoid a successor with priority 0, because it would soon transfer the leadership back.
  if (successor_is_last_resort && !self_is_last_resort && slow.delay < kSevereDelay) return true;
  if (facts.now >= cooldown_until_) return false;
  if (slow.cause == SlowCause::kDisk && overload_.cause != SlowCause::kDisk) return false;
  return slow.delay < std::max(kSevereDelay, kOutlierFactor * overload_.delay);
}

bool LeaderPolicy::CanTakeOver(const Transfer& transfer, const Facts& facts) const {
  // The successor's election needs a quorum to sync its votes, so don't count voters whose disk is
  // stalled, even if the stall is routine.
  const bool own_disk_is_slow =
      FindSlowness(self_, facts.health_stats, facts.members).cause == SlowCause::kDisk;
  const auto can_vote_promptly = [&](MemberId id) {
    if (id == self_ && own_disk_is_slow) return false;
    if (id != self_ && !facts.up_to_date.contains(id)) return false;
    return !facts.health_stats.contains(id) || !SyncIsOverdue(facts.health_stats.at(id));
  };
  const HealthStats& next = facts.health_stats.at(transfer.to);
  // Without a recent sync, there is no evidence that the successor's disk is fast.
  if (next.sync_age > kFreshSyncAgeMax) return false;
  // A successor in backoff is still better than a slow leader, so kSlow overrides the backoff. But
  // if this leader has failed before, it must first have been slow for as long as its own backoff
  // lasts. Otherwise a problem that slows down every leader would cause endless transfers.
  const bool waited = failures_ == 0 || absl::Seconds(slow_rounds_) >= BackOffAfter(failures_);
  const bool overrides_backoff = transfer.cause == Cause::kSlow && waited;
  if (!next.backoff_expired && !overrides_backoff) return false;
  return can_vote_promptly(transfer.to) && raft::IsQuorum(facts.members, can_vote_promptly);
}

void LeaderPolicy::OnTransferBegun(const Transfer& transfer, absl::Duration now) {
  if (transfer.forced()) {
    forced_cause_ = transfer.cause;
    forced_retry_at_ = now + kForcedRetryElectionTimeouts * election_timeout_;
  } else {
    attempt_slowness_ = SlownessThatCaused(transfer);
    retry_at_ = now + BackOffAfter(attempts_);
    ++attempts_;
  }
}

void LeaderPolicy::OnDeposed(bool failed, absl::Duration now) {
  // Stepping down because of slowness counts as a failure too.
  const bool was_slow = attempt_slowness_ && now < retry_at_;
  const bool is_failure = failed || was_slow;
  if (is_failure) failures_ = std::min(failures_ + 1, kFailuresMax);
  backoff_until_ = std::max(backoff_until_, now + BackOffAfter(is_failure ? failures_ : 0));
  if (was_slow && now < loaded_until_) {
    overload_ = attempt_slowness_;
    cooldown_until_ = now + kCooldownDuration;
    owns_cooldown_ = true;
  }
  attempts_ = candidate_rounds_ = 0;
  retry_at_ = forced_retry_at_ = now;
}

MemberId LeaderPolicy::PreferredSuccessor(const Facts& facts) const {
  MemberId best = 0;
  for (const MemberId id : facts.members.voters) {
    if (id != self_ && (best == 0 || RankOf(id, facts) > RankOf(best, facts))) best = id;
  }
  return best;
}

ClusterHealthStats LeaderPolicy::Summarize(const Facts& facts) const {
  const HealthStats& own = facts.health_stats.at(self_);
  const bool quorum_is_healthy =
      raft::IsQuorum(facts.members, [&](MemberId id) { return IsHealthy(id, facts); });
  const std::optional<Transfer> better = BestVoluntaryTransfer(facts, /*ready_only=*/false);
  const bool falls_behind = own.slow.outlier && quorum_is_healthy;
  return {.members = facts.health_stats,
          .falls_behind = falls_behind ? "the member has " + DescribeSlowness(own) : "",
          .yields_leadership = better ? better->reason : ""};
}

}  // namespace kv
