#include "server/replica/cluster_clock.h"

#include <algorithm>

namespace kv {
namespace {

constexpr absl::Duration kClockTolerance = absl::Seconds(1);  // Clocks this close count as equal.

}  // namespace

void ClusterClock::OnWallClock(MemberId id, const ClockReading& reading) {
  wall_clocks_.insert_or_assign(id, reading);
}

void ClusterClock::OnClusterTime(const ClockReading& reading, bool from_leader) {
  // Move the local estimate only as far as needed to bring it within the reading's bounds.
  if (from_leader || !origin_) origin_ = std::clamp(BestOrigin(), reading.earliest, reading.latest);
}

void ClusterClock::FollowQuorum(const raft::Members& members) {
  std::erase_if(wall_clocks_, [&](const auto& each) {
    return each.first != self_ && !members.IsMember(each.first);
  });
  const auto quorum = [&](const auto& predicate) {
    return raft::IsQuorum(members, [&](MemberId id) {
      const auto clock = wall_clocks_.find(id);
      return clock != wall_clocks_.end() && predicate(clock->second);
    });
  };
  // Find the tightest range such that a quorum of the clocks is at or after `earliest`, and a
  // quorum is at or before `latest`. The cluster time is then clamped to this range.
  absl::Time earliest = absl::InfinitePast();
  absl::Time latest = absl::InfiniteFuture();
  for (const auto& each : wall_clocks_) {
    const ClockReading& bound = each.second;
    if (quorum([&](const ClockReading& clock) { return clock.earliest >= bound.earliest; })) {
      earliest = std::max(earliest, bound.earliest);
    }
    if (quorum([&](const ClockReading& clock) { return clock.latest <= bound.latest; })) {
      latest = std::min(latest, bound.latest);
    }
  }
  // Don't initialize the cluster time from clocks that disagree, because there is no way to tell
  // which one is right.
  if (!origin_ && latest - earliest > kClockTolerance) return;
  origin_ = std::min(std::max(BestOrigin(), earliest), latest);
}

std::optional<absl::Duration> ClusterClock::skew() const {
  if (wall_clocks_.empty()) return std::nullopt;
  const ClockReading& own = wall_clocks_.at(self_);
  if (origin_) return std::clamp(*origin_, own.earliest, own.latest) - *origin_;
  // There is no cluster time yet, so compare with the first member whose clock disagrees.
  for (const auto& [id, other] : wall_clocks_) {
    if (own.earliest - other.latest > kClockTolerance) return own.earliest - other.latest;
    if (other.earliest - own.latest > kClockTolerance) return own.latest - other.earliest;
  }
  return std::nullopt;
}

}  // namespace kv
