// ClusterClock keeps the cluster time: a time of day that all members share even if their wall
// clocks differ. Tokens expire by it. Raft and leases don't use it.
//
// The cluster time advances with the member's monotonic clock, and two rules correct it:
//
// - A member adopts the leader's cluster time. Until it has one, it adopts any member's.
// - If the wall clocks of a quorum are all ahead of the cluster time, or all behind it, the cluster
//   time moves just far enough to end that.
//
// So the cluster time is the median of the voters' clocks. A minority of wrong clocks can't move
// it, and neither can a leader change or the failure of a member. Not thread-safe.
#pragma once

#include <map>
#include <optional>

#include "absl/time/time.h"
#include "server/raft/members.h"

namespace kv {

// Bounds on the origin of a clock, which is the time that it showed when this process's uptime was
// zero. Origins can be compared regardless of when they were measured.
struct ClockReading {
  // The clock showed `time` at some moment between the uptimes `asked` and `answered`. A slow
  // answer only widens the bounds, so it never looks like clock skew.
  ClockReading(absl::Time time, absl::Duration asked, absl::Duration answered)
      : earliest(time - answered), latest(time - asked) {}

  absl::Time earliest;
  absl::Time latest;
};

class ClusterClock {
 public:
  explicit ClusterClock(MemberId self) : self_(self) {}

  // Records a member's wall clock. This member's own must be recorded before any other call.
  void OnWallClock(MemberId id, const ClockReading& reading);
  void OnClusterTime(const ClockReading& reading, bool from_leader);
  void Forget(MemberId id) { wall_clocks_.erase(id); }  // The member no longer answers.
  void FollowQuorum(const raft::Members& members);      // Applies the second rule.

  // The cluster time minus the uptime. Empty until another member or a majority has set it.
  std::optional<absl::Time> origin() const { return origin_; }
  // How far this member's wall clock is ahead of the cluster time. Negative if it is behind.
  // Without a cluster time, it is the difference to a member that disagrees, if there is one.
  std::optional<absl::Duration> skew() const;

 private:
  absl::Time BestOrigin() const { return origin_.value_or(wall_clocks_.at(self_).earliest); }

  const MemberId self_;
  std::map<MemberId, ClockReading> wall_clocks_;
  std::optional<absl::Time> origin_;
};

}  // namespace kv
