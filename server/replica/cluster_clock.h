// ClusterClock keeps the cluster time: a time of day that all members share even if their wall
// clocks differ. It is used for token expiry and backup timestamps, but not by Raft or leases.
//
// The cluster time advances with the member's monotonic clock, and two rules correct it:
//
// - A member adopts the leader's cluster time. Until it has one, it adopts any member's.
// - If the wall clocks of a quorum are all ahead of the cluster time, or all behind it, the cluster
//   time moves toward them until that is no longer true.
//
// So the cluster time is the median of the voters' clocks. A minority of wrong clocks can't move
// it, and neither can a leader change or the failure of a member. Not thread-safe.
#pragma once

#include <map>
#include <optional>

#include "absl/time/time.h"
#include "server/raft/members.h"

namespace kv {

// A reading of a clock, stored as bounds on the clock's origin: the time that it showed when this
// process's uptime was zero. Unlike raw times, origins can be compared even if they were measured
// at different moments.
struct ClockReading {
  // The clock showed `time` at some moment between `asked` and `answered`, which are uptimes of
  // this process. A slow answer only widens the bounds, so it never looks like clock skew.
  ClockReading(absl::Time time, absl::Duration asked, absl::Duration answered)
      : earliest(time - answered), latest(time - asked) {}

  absl::Time earliest;
  absl::Time latest;
};

class ClusterClock {
 public:
  explicit ClusterClock(MemberId self) : self_(self) {}

  // Records a member's wall clock. Record the local clock before calling any other function.
  void OnWallClock(MemberId id, const ClockReading& reading);
  void OnClusterTime(const ClockReading& reading, bool from_leader);
  void Forget(MemberId id) { wall_clocks_.erase(id); }  // Call it if `id` is unreachable.
  // Corrects the cluster time if the wall clocks of a quorum are all ahead of it or all behind it.
  void FollowQuorum(const raft::Members& members);

  // The cluster time minus this process's uptime. Empty until the cluster time has been adopted
  // from another member or derived from a quorum of wall clocks.
  std::optional<absl::Time> origin() const { return origin_; }
  // How far the local wall clock is ahead of the cluster time (negative if behind). Until there is
  // a cluster time, compares with the first member whose clock disagrees, if any.
  std::optional<absl::Duration> skew() const;

 private:
  absl::Time BestOrigin() const { return origin_.value_or(wall_clocks_.at(self_).earliest); }

  const MemberId self_;
  std::map<MemberId, ClockReading> wall_clocks_;
  std::optional<absl::Time> origin_;
};

}  // namespace kv
