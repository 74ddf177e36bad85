// A member's health statistics: the latencies of its disk, CPU, network links and apply loop, and
// pure functions that decide from them whether the member is slow. HealthStatsExchange measures the
// values. An empty optional means unknown.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "absl/time/time.h"
#include "base/entry.h"
#include "server/raft/members.h"
#include "storage/disk/disk_space.h"

namespace kv {

inline constexpr uint32_t kDefaultLeaderPriority = 1;
inline constexpr uint32_t kLeaderPriorityMax = 1000;
inline constexpr absl::Duration kSlowDisk = absl::Milliseconds(100);  // The slow sync threshold.
// At this delay, a member counts as slow even if no other member is faster.
inline constexpr absl::Duration kSevereDelay = absl::Milliseconds(500);
// An outlier is this many times slower than another voter.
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
  // Log sync latency: the median over the last five seconds in which a sync happened. A hung sync
  // counts once it exceeds the median. An idle member keeps its last value.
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
  // False if the member is stopping, corrupt, behind on applying, or a standby at its quota.
  bool available = true;

  // The member's own LeaderPolicy sets the remaining fields.
  Slowness slow{};  // The result of FindSlowness, unless the slowness is brief or a routine stall.
  bool backoff_expired = true;
  // Why the member last transferred leadership under load, and the remaining cooldown.
  Slowness overload{};
  absl::Duration cooldown{};
};

// Unreachable members are omitted.
using HealthStatsByMember = std::map<MemberId, HealthStats>;

// One member's view of the cluster's health, refreshed once a second.
struct ClusterHealthStats {
  HealthStatsByMember members;  // Includes this member.
  // Why clients should prefer other members. Empty unless the others form a healthy quorum.
  std::string falls_behind;
  std::string yields_leadership;  // Why this member would not stay the leader, or empty.
  EntryPtr long_entry{};          // An entry that has been applying for over a second, or null.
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
// Describes the `slow` field as a phrase that follows "m1 has": "a slow disk (a sync takes 300
// ms)".
std::string DescribeSlowness(const HealthStats& health_stats);

}  // namespace kv
