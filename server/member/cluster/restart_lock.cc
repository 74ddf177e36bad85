#include "server/member/cluster/restart_lock.h"

#include <fmt/format.h>

#include <algorithm>

#include "server/member/cluster/identity.h"

namespace kv::cluster {
namespace {

constexpr absl::Duration kRestartLockLifetime = absl::Seconds(60);
constexpr absl::Duration kLockRequestLifetime = absl::Seconds(10);

}  // namespace

// Whether every voter has requested the lock with StopReason::kUnknown, which means that it could
// not read the desired member count. This indicates that the whole cluster is shutting down. All
// voters may then stop at once, because there is no availability left to protect.
bool RestartLockManager::AllStopForUnknownReason(const Facts& facts) const {
  return std::ranges::all_of(facts.members.voters, [&](MemberId id) {
    if (facts.held && facts.held->member_id() == id) return facts.held->unknown_reason();
    const auto at = requests_.find(id);
    return at != requests_.end() && at->second.unknown_reason &&
           facts.now - at->second.at <= kLockRequestLifetime;
  });
}

// Drops outdated requests, and notes when this leader first saw the current lock.
void RestartLockManager::Update(const Facts& facts) {
  std::erase_if(requests_, [&facts](const auto& entry) {
    return facts.now - entry.second.at > kLockRequestLifetime ||
           !facts.members.IsMember(entry.first);
  });
  if (!facts.held) {
    tracked_.reset();
  } else if (!tracked_ || tracked_->lock != *facts.held) {
    tracked_ = Tracked{.lock = *facts.held, .since = facts.now};
  }
}

RestartLockManager::Decision RestartLockManager::DecideRequest(const RestartLock& wanted,
                                                               const Facts& facts) {
  Update(facts);
  const MemberId id = wanted.member_id();
  // A learner may always stop, because it does not count for the quorum.
  if (!facts.members.IsVoter(id)) return {.verdict = Verdict::kGranted};
  requests_[id] = {.unknown_reason = wanted.unknown_reason(), .at = facts.now};
  const bool holds_lock = facts.held && facts.held->member_id() == id &&
                          facts.held->boot_epoch() == wanted.boot_epoch();
  if (holds_lock || AllStopForUnknownReason(facts)) return {.verdict = Verdict::kGranted};
  if (facts.held && facts.held->member_id() != id) {
    return {.verdict = Verdict::kWait,
            .reason = fmt::format("{} is restarting; waiting up to one minute for it",
                                  NameOf(facts.members, facts.held->member_id()))};
  }
  if (facts.members.IsJoint()) {
    return {.verdict = Verdict::kWait, .reason = "a membership change is in progress"};
  }
  std::vector<MemberId> remaining_voters = facts.members.voters;
  std::erase(remaining_voters, id);
  std::erase_if(remaining_voters,
                [&facts](MemberId other) { return ActivityOf(facts.activities, other).leaving; });
  const size_t active = CountActive(remaining_voters, facts.activities);
  // With one or two voters, skip the quorum check, because it could never pass.
  const bool too_few_voters = facts.members.voters.size() <= 2;
  if (too_few_voters || IsMajority(active, facts.members.voters)) {
    return {.verdict = Verdict::kRecord};
  }
  std::string reason =
      fmt::format("without this member only {} of {} voters would be active, which is not a quorum",
                  active, facts.members.voters.size());
  for (const MemberId other : remaining_voters) {
    const MemberActivity& activity = ActivityOf(facts.activities, other);
    if (!activity.active || !activity.stalled) continue;
    reason += fmt::format("; the disk of {} is not responding", NameOf(facts.members, other));
  }
  return {.verdict = Verdict::kWait, .reason = std::move(reason)};
}

std::optional<RestartLock> RestartLockManager::Overdue(const Facts& facts) {
  Update(facts);
  if (!tracked_) return std::nullopt;
  const bool gone = !facts.members.IsMember(tracked_->lock.member_id());
  if (!gone && facts.now - tracked_->since < kRestartLockLifetime) return std::nullopt;
  return tracked_->lock;
}

}  // namespace kv::cluster
