#include "server/replica/leader_policy.h"

#include <fmt/format.h>

#include <algorithm>
#include <tuple>
#include <utility>

#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr int kSlowRounds = 3;
constexpr int kWishRounds = 5;  // Enough probes to replace the median of an idle disk.
constexpr int kStrikesMax = 6;
constexpr absl::Duration kStrikeLifetime = absl::Minutes(10);
constexpr absl::Duration kCooldown = absl::Minutes(10);
constexpr absl::Duration kFar = absl::Milliseconds(30);
constexpr absl::Duration kFreshSync = absl::Milliseconds(1500);
// Below this use and throttling, the load cannot be the reason why a member is slow.
constexpr double kLoaded = 0.1;
constexpr absl::Duration kLoadMemory = absl::Seconds(10);

absl::Duration BackOffAfter(int failures) {
  if (failures == 0) return absl::Seconds(5);
  return absl::Seconds(15 << std::min(failures, kStrikesMax));
}

bool SyncIsOverdue(const Vitals& vitals) {
  const absl::Duration usual = std::min(vitals.sync_time.value_or(kSlowDisk), kSevereDelay);
  return vitals.sync_pending > std::max(kSlowDisk, 2 * usual);
}

bool IsHealthy(MemberId id, const LeaderPolicy::Facts& facts) {
  const auto at = facts.vitals.find(id);
  return at != facts.vitals.end() && at->second.available && !at->second.slow &&
         !FindSlowness(id, facts.vitals, facts.members);
}

}  // namespace

std::string NameInCluster(const raft::Members& members, MemberId id) {
  const std::optional<MemberRecord> record = RecordOf(members, id);
  return record && !record->name.empty() ? record->name : fmt::format("{:x}", id);
}

LeaderPolicy::LeaderPolicy(MemberId self, absl::Duration now)
    : self_(self), settled_at_(now + BackOffAfter(0)) {}

void LeaderPolicy::Observe(Facts& facts) {
  const absl::Duration now = facts.now;
  Vitals& own = facts.vitals.at(self_);
  const Slowness found = FindSlowness(self_, facts.vitals, facts.members);
  slow_rounds_ = found ? slow_rounds_ + 1 : 0;
  own.slow = slow_rounds_ >= kSlowRounds ? found : Slowness();
  if (own.slow) settled_at_ = now + BackOffAfter(strikes_);
  own.settled = now >= settled_at_;
  if (!own.settled || now >= decay_at_) {
    if (own.settled && strikes_ > 0) --strikes_;
    decay_at_ = now + kStrikeLifetime;
  }
  if (std::max(own.processor.use, own.processor.throttled) >= kLoaded)
    loaded_until_ = now + kLoadMemory;
  for (const auto& [id, other] : facts.vitals) {
    if (id == self_ || now + other.cooldown <= std::max(now, cooldown_until_)) continue;
    cooldown_until_ = now + std::min(other.cooldown, kCooldown);
    overload_ = other.overload;
    owns_cooldown_ = false;
  }
  // Only the member that began a cooldown announces it. If others repeated it, the delay of each
  // message would prolong it.
  own.cooldown = owns_cooldown_ ? std::max(cooldown_until_, now) - now : absl::ZeroDuration();
  own.overload = overload_;
  wish_rounds_ = facts.leading && BestMove(facts, /*proven=*/false) ? wish_rounds_ + 1 : 0;
  if (wish_rounds_ == 0 && now >= retry_at_ + kStrikeLifetime) attempts_ = 0;
}

std::optional<LeaderPolicy::Move> LeaderPolicy::MoveTo(MemberId to, const Facts& facts) const {
  Vitals own = facts.vitals.at(self_);
  const uint32_t priority = facts.vitals.at(to).priority;
  const auto name = [&](MemberId id) { return NameInCluster(facts.members, id); };
  const auto improves = [&](const Slowness& slowness) {
    const auto delay = DelayOf(slowness.cause, to, facts.vitals, facts.members);
    return delay && *delay * kMuchWorse <= slowness.delay;
  };
  const size_t reached = VotersReached(to, facts.vitals, facts.members);
  if (reached <= facts.members.voters.size() / 2) return std::nullopt;
  own.slow = FindSlowness(self_, facts.vitals, facts.members);
  if (own.slow && improves(own.slow)) {
    return Move{to, own.slow, fmt::format("{} has {}", name(self_), DescribeSlowness(own))};
  }
  // The clients of a voter that the successor does not reach would have no leader.
  if (reached < VotersReached(self_, facts.vitals, facts.members)) {
    return std::nullopt;
  }
  if (priority > own.priority) {
    return Move{to,
                {},
                fmt::format("{} has a higher leader priority ({}) than {} ({})", name(to), priority,
                            name(self_), own.priority)};
  }
  const auto trip = DelayOf(SlowCause::kLink, self_, facts.vitals, facts.members);
  const Slowness far{SlowCause::kLink, trip.value_or(absl::ZeroDuration())};
  if (priority < own.priority || far.delay < kFar || !improves(far)) return std::nullopt;
  return Move{to, far,
              fmt::format("{} is much nearer to a quorum than {} ({} ms)", name(to), name(self_),
                          absl::ToInt64Milliseconds(far.delay))};
}

// Load follows the leadership. So after one transfer under load, only a fault justifies another.
bool LeaderPolicy::LoadForbids(const Move& move, const Facts& facts) const {
  if (facts.now >= loaded_until_ || facts.vitals.at(self_).priority == 0) return false;
  const Slowness& slow = move.slowness;
  // A member with priority 0 would hand back soon.
  if (facts.vitals.at(move.to).priority == 0 && slow.delay < kSevereDelay) return true;
  if (facts.now >= cooldown_until_) return false;
  if (slow.cause == SlowCause::kDisk && overload_.cause != SlowCause::kDisk) return false;
  return slow.delay < std::max(kSevereDelay, kMuchWorse * overload_.delay);
}

bool LeaderPolicy::CanTakeOver(const Move& move, const Facts& facts) const {
  const auto votes_at_once = [&](MemberId id) {
    if (id == self_ ? move.slowness.cause == SlowCause::kDisk : !facts.up_to_date.contains(id)) {
      return false;
    }
    return !facts.vitals.contains(id) || !SyncIsOverdue(facts.vitals.at(id));
  };
  const Vitals& next = facts.vitals.at(move.to);
  if (next.sync_age > kFreshSync) return false;
  // A member that backs off is better than a slow leader. But a leader that has failed before waits
  // first, or else a fault that follows the leadership would move it for ever.
  const bool waited = strikes_ == 0 || absl::Seconds(slow_rounds_) >= BackOffAfter(strikes_);
  if (!next.settled && !(move.slowness.outlier && waited)) return false;
  return votes_at_once(move.to) && raft::IsQuorum(facts.members, votes_at_once);
}

std::optional<LeaderPolicy::Move> LeaderPolicy::BestMove(const Facts& facts, bool proven) const {
  const auto rank = [&](MemberId id) {
    const Vitals& vitals = facts.vitals.at(id);
    const auto trip = DelayOf(SlowCause::kLink, id, facts.vitals, facts.members);
    return std::tuple(VotersReached(id, facts.vitals, facts.members), vitals.priority > 0,
                      vitals.settled, vitals.priority,
                      -absl::ToInt64Milliseconds(trip.value_or(absl::InfiniteDuration())));
  };
  std::optional<Move> best;
  for (const MemberId id : facts.members.voters) {
    if (id == self_ || !IsHealthy(id, facts)) continue;
    std::optional<Move> move = MoveTo(id, facts);
    if (!move || (proven && (LoadForbids(*move, facts) || !CanTakeOver(*move, facts)))) continue;
    if (!best || rank(id) > rank(best->to)) best = std::move(move);
  }
  return best;
}

std::optional<LeaderPolicy::Move> LeaderPolicy::Decide(const Facts& facts) const {
  if (!facts.leading || wish_rounds_ < kSlowRounds || facts.now < retry_at_) return std::nullopt;
  const std::optional<Move> move = BestMove(facts, /*proven=*/true);
  if (!move) return std::nullopt;
  if (move->slowness.outlier) return slow_rounds_ >= kSlowRounds ? move : std::nullopt;
  // If a higher priority may be ready soon, wait for it, because that saves a second transfer.
  const bool second_best = std::ranges::any_of(facts.members.voters, [&](MemberId id) {
    return IsHealthy(id, facts) &&
           facts.vitals.at(id).priority > facts.vitals.at(move->to).priority;
  });
  return wish_rounds_ >= (second_best ? 2 : 1) * kWishRounds ? move : std::nullopt;
}

void LeaderPolicy::OnTransferBegun(const Move& move, absl::Duration now) {
  attempted_ = move.slowness;
  // A transfer that fails stops all writes for a time.
  retry_at_ = now + BackOffAfter(attempts_++);
}

void LeaderPolicy::OnDeposed(bool failed, absl::Duration now) {
  const bool was_slow = attempted_ && now < retry_at_;
  if (failed || was_slow) strikes_ = std::min(strikes_ + 1, kStrikesMax);
  settled_at_ = std::max(settled_at_, now + BackOffAfter(failed || was_slow ? strikes_ : 0));
  if (was_slow && now < loaded_until_) {
    overload_ = attempted_;
    cooldown_until_ = now + kCooldown;
    owns_cooldown_ = true;
  }
  attempts_ = wish_rounds_ = 0;
  retry_at_ = now;
}

std::map<MemberId, uint32_t> LeaderPolicy::RankSuccessors(const Facts& facts) {
  std::map<MemberId, uint32_t> ranks;
  for (const auto& [id, vitals] : facts.vitals) {
    const auto reached = static_cast<uint32_t>(VotersReached(id, facts.vitals, facts.members));
    if (reached <= facts.members.voters.size() / 2) continue;
    const bool healthy = vitals.available && !vitals.slow;
    ranks[id] = healthy ? reached * (kLeaderPriorityMax + 1) + vitals.priority : reached;
  }
  return ranks;
}

ClusterVitals LeaderPolicy::Conclude(const Facts& facts) const {
  const Vitals& own = facts.vitals.at(self_);
  const bool spare =
      raft::IsQuorum(facts.members, [&](MemberId id) { return IsHealthy(id, facts); });
  return {
      .members = facts.vitals,
      .falls_behind = own.slow.outlier && spare ? "the member has " + DescribeSlowness(own) : "",
      .yields_leadership = BestMove(facts, /*proven=*/false).value_or(Move()).reason};
}

}  // namespace kv
