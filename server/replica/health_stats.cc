#include "server/replica/health_stats.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>
#include <vector>

namespace kv {
namespace {

constexpr absl::Duration kSlowCpu = absl::Milliseconds(50);
// The threshold is high enough that ordinary cross-region latency does not count as slow.
constexpr absl::Duration kSlowLink = absl::Milliseconds(250);
constexpr absl::Duration kSlowApplyLoop = absl::Milliseconds(250);
// The enforcement period of a cgroup CPU limit. Timers that happen to align with it never fire
// late, so DelayOf also estimates the delay as the throttled fraction of this period.
constexpr absl::Duration kThrottlePeriod = absl::Milliseconds(100);

}  // namespace

std::optional<absl::Duration> DelayOf(SlowCause cause, MemberId id, const HealthStatsByMember& all,
                                      const raft::Members& members) {
  const HealthStats& health_stats = all.at(id);
  if (cause == SlowCause::kDisk) return health_stats.sync_time;
  if (cause == SlowCause::kApply) return health_stats.apply_delay;
  if (cause == SlowCause::kCpu) {
    if (!health_stats.cpu.throttled || !health_stats.cpu_delay) return health_stats.cpu_delay;
    return std::max(*health_stats.cpu_delay, *health_stats.cpu.throttled * kThrottlePeriod);
  }
  // For kLink, return the round trip to the farthest voter of the nearest quorum.
  std::vector<absl::Duration> trips;
  if (members.IsVoter(id)) trips.push_back(absl::ZeroDuration());  // The trip to itself.
  for (const auto& [peer, trip] : health_stats.round_trips) {
    if (members.IsVoter(peer)) trips.push_back(trip);
  }
  std::ranges::sort(trips);
  const size_t quorum_rank = members.voters.size() / 2;
  return quorum_rank < trips.size() ? std::optional(trips[quorum_rank]) : std::nullopt;
}

size_t VotersReached(MemberId id, const HealthStatsByMember& all, const raft::Members& members) {
  return static_cast<size_t>(std::ranges::count_if(members.voters, [&](MemberId voter) {
    return voter == id || all.at(id).round_trips.contains(voter);
  }));
}

Slowness FindSlowness(MemberId id, const HealthStatsByMember& all, const raft::Members& members) {
  // Check the CPU first, because a starved member also measures long syncs and round trips. Check
  // the apply loop last, because any of the other causes can delay it.
  Slowness severe;
  for (const auto& [cause, limit] :
       {std::pair(SlowCause::kCpu, kSlowCpu), std::pair(SlowCause::kDisk, kSlowDisk),
        std::pair(SlowCause::kLink, kSlowLink), std::pair(SlowCause::kApply, kSlowApplyLoop)}) {
    const std::optional<absl::Duration> delay = DelayOf(cause, id, all, members);
    if (!delay || *delay < limit) continue;
    // `delay` is a median, which one slow entry keeps high for seconds after the member has caught
    // up. So require the latest sample to be high too.
    if (cause == SlowCause::kApply && all.at(id).last_apply_delay < limit) continue;
    bool outlier = false;
    for (const MemberId voter : members.voters) {
      if (!all.contains(voter)) continue;
      const std::optional<absl::Duration> other = DelayOf(cause, voter, all, members);
      if (other && *other * kOutlierFactor <= *delay) outlier = true;
    }
    // Prefer a cause for which the member is an outlier. Otherwise report the first severe delay.
    if (outlier) return {cause, *delay, outlier};
    if (!severe && *delay >= kSevereDelay) severe = {cause, *delay};
  }
  return severe;
}

std::string DescribeSlowness(const HealthStats& health_stats) {
  const SlowCause cause = health_stats.slow.cause;
  const int64_t ms = absl::ToInt64Milliseconds(health_stats.slow.delay);
  const double throttled = health_stats.cpu.throttled.value_or(0);
  if (cause == SlowCause::kNone) return "";
  if (cause == SlowCause::kDisk) return fmt::format("a slow disk (a sync takes {} ms)", ms);
  if (cause == SlowCause::kLink) return fmt::format("a slow link (a round trip takes {} ms)", ms);
  if (cause == SlowCause::kApply) {
    return fmt::format("a slow apply loop (entries wait {} ms to be applied or flushed)", ms);
  }
  if (throttled * kThrottlePeriod < kSlowCpu) {
    return fmt::format("a slow CPU (tasks wait {} ms to be scheduled)", ms);
  }
  return fmt::format("a slow CPU (throttled by its CPU limit up to {:.0f}% of the time)",
                     100 * throttled);
}

}  // namespace kv
