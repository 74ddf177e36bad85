#include "server/replica/cluster_clock.h"

#include <algorithm>

namespace kv {

void ClusterClock::OnWallClock(MemberId id, const ClockReading& reading) {
  wall_clocks_.insert_or_assign(id, reading);
}

void ClusterClock::OnClusterTime(const ClockReading& reading, bool from_leader) {
  if (from_leader || !origin_) origin_ = std::clamp(BestOrigin(), reading.earliest, reading.latest);
}

void ClusterClock::FollowQuorum(const raft::Members& members) {
  std::erase_if(wall_clocks_, [&](const auto& each) {
    return each.first != self_ && !members.IsMember(each.first);
  });
  const auto quorum = [&](const auto& holds) {
    return raft::IsQuorum(members, [&](MemberId id) {
      const auto clock = wall_clocks_.find(id);
      return clock != wall_clocks_.end() && holds(clock->second);
    });
  };
  if (!quorum([](const ClockReading&) { return true; })) return;
  absl::Time origin = BestOrigin();
  for (const auto& each : wall_clocks_) {
    const ClockReading& bound = each.second;
    if (quorum([&](const ClockReading& clock) { return clock.earliest >= bound.earliest; })) {
      origin = std::max(origin, bound.earliest);
    }
    if (quorum([&](const ClockReading& clock) { return clock.latest <= bound.latest; })) {
      origin = std::min(origin, bound.latest);
    }
  }
  origin_ = origin;
}

std::optional<absl::Duration> ClusterClock::skew() const {
  if (!origin_) return std::nullopt;
  const ClockReading& own = wall_clocks_.at(self_);
  return std::clamp(*origin_, own.earliest, own.latest) - *origin_;
}

}  // namespace kv
