// A member's health statistics: the latencies of its disk, CPU, network links and apply loop, and
// pure functions that decide from them whether the member is slow. HealthStatsExchange measures the
// values. An empty optional means unknown.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "absl/time/time.h"
#include "base/entry.h"
#include "server/raft/members.h"
#include "storage/disk/disk_space.h"

namespace kv {

inline constexpr uint32_t kDefaultLeaderPriority = 1;
inline constexpr uint32_t kLeaderPriorityMax = 1000;
// A log sync that takes this long counts as slow.
inline constexpr absl::Duration kSlowDisk = absl::Milliseconds(100);
// At this delay, a member counts as slow even if no other member is faster.
inline constexpr absl::Duration kSevereDelay = absl::Milliseconds(500);
// A member is an outlier if it is at least this many times slower than some other voter.
inline constexpr int kOutlierFactor = 4;

// The numeric values are part of the wire format.
enum class SlowCause : uint8_t { kNone, kDisk, kCpu, kLink, kApply };

struct Slowness {
  SlowCause cause = SlowCause::kNone;
  absl::Duration delay{};  // The result of DelayOf.
  bool outlier = false;    // Another voter is much faster.
  explicit operator bool() const { return cause != SlowCause::kNone; }
};

struct CpuLoad {
  std::optional<double> use{};  // The cores that the process used in the last second.
  // The fraction of time (0 to 1) that a CPU limit throttled the process. Empty without a limit.
  std::optional<double> throttled{};
};

struct HealthStats {
  // The log's sync latency: the median of the last five samples. Seconds without a sync produce no
  // sample, so an idle member keeps its last value. A sync that is still running counts once it has
  // taken longer than both the median and kSlowDisk.
  std::optional<absl::Duration> sync_time{};
  absl::Duration sync_age = absl::InfiniteDuration();  // The time since the last sync ended.
  absl::Duration sync_pending{};  // How long the current sync has taken so far.
  // How late the timers of the raft loop fire: the median of the last five seconds.
  std::optional<absl::Duration> cpu_delay{};
  CpuLoad cpu{};
  // For each reachable member, the shortest of the last five round trips.
  std::map<MemberId, absl::Duration> round_trips{};
  // The longest time from commit to apply is sampled once a second. `apply_delay` is the median of
  // the last five samples, and `last_apply_delay` is the latest one.
  std::optional<absl::Duration> apply_delay{};
  absl::Duration last_apply_delay{};
  std::optional<DiskSpace> disk{};
  uint32_t priority = kDefaultLeaderPriority;
  // False if the member is stopping, is corrupt, is behind on applying entries, or is a standby
  // (see IsStandby) that has reached its storage quota.
  bool available = true;

  // The member's own LeaderPolicy sets the remaining fields.

  // The result of FindSlowness, ignoring brief stalls and ones that other voters have had too.
  Slowness slow{};
  // False while the member should not lead, because it recently started, was slow or was deposed.
  bool backoff_expired = true;
  // After a leadership transfer under load, further ones are suspended for a cooldown period. These
  // are the slowness that caused that transfer, and the time left in the cooldown.
  Slowness overload{};
  absl::Duration cooldown{};
};

// Unreachable members are omitted.
using HealthStatsByMember = std::map<MemberId, HealthStats>;

// One member's view of the cluster's health, refreshed once a second.
struct ClusterHealthStats {
  HealthStatsByMember members;  // Includes this member.
  // If this member is much slower than the others and they form a healthy quorum, this explains why
  // clients should prefer them. Otherwise it is empty.
  std::string falls_behind;
  // Why this member would transfer leadership to another voter if it were the leader, or empty.
  std::string yields_leadership;
  // The members that have announced a stop or refuse connections, and haven't been available since.
  // Unlike the other fields, this one is updated at once.
  std::set<MemberId> stopping{};
  EntryPtr long_entry{};  // An entry that has been applying for over a second, or null.
  std::optional<absl::Duration> clock_skew{};  // See ClusterClock::skew.
};

// A leadership transfer that this member started. If it succeeded, `to` leads in `term` + 1.
struct LeaderTransfer {
  Term term = 0;
  MemberId to = 0;
  std::string reason{};  // A clause that can follow "because": "m1 is stopping".
};

// Returns the delay that `cause` adds at member `id`, which must be in `all`. For kLink, it is the
// round trip to the nearest quorum.
std::optional<absl::Duration> DelayOf(SlowCause cause, MemberId id, const HealthStatsByMember& all,
                                      const raft::Members& members);
// Counts the voters that member `id` can reach, including itself if it is a voter.
size_t VotersReached(MemberId id, const HealthStatsByMember& all, const raft::Members& members);
// Returns whether and why member `id` is slow right now. For reporting, use HealthStats::slow,
// which filters out brief stalls.
Slowness FindSlowness(MemberId id, const HealthStatsByMember& all, const raft::Members& members);
// Describes the `slow` field as a noun phrase, such as "a slow disk (a sync takes 300 ms)".
std::string DescribeSlowness(const HealthStats& health_stats);

}  // namespace kv
