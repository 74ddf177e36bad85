// The vitals of a member: how fast its disk, processor, links and apply loop are. Also the pure
// verdict whether a member is slow, and why. VitalsExchange measures the values. An empty value is
// unknown.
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
inline constexpr absl::Duration kSlowDisk = absl::Milliseconds(100);  // No shorter sync is slow.
// From this delay on, a member is slow even if no other member is better.
inline constexpr absl::Duration kSevereDelay = absl::Milliseconds(500);
inline constexpr int kMuchWorse = 4;  // The factor between a slow member and a better one.

// Members send these numbers.
enum class SlowCause : uint8_t { kNone, kDisk, kProcessor, kLink, kApply };

struct Slowness {
  SlowCause cause = SlowCause::kNone;
  absl::Duration delay{};  // The result of DelayOf.
  bool outlier = false;    // Another voter is much better.
  explicit operator bool() const { return cause != SlowCause::kNone; }
};

struct ProcessorLoad {
  std::optional<double> use{};  // The cores that the process used in the last second.
  // The share of the time, 0 to 1, for which a CPU limit stopped it. Empty without a limit.
  std::optional<double> throttled{};
};

struct Vitals {
  // The time of a sync of the log: the median of the last five seconds that had one. A sync that
  // hangs counts once it exceeds the median. An idle member keeps its last value.
  std::optional<absl::Duration> sync_time{};
  absl::Duration sync_age = absl::InfiniteDuration();  // The time since the last sync ended.
  absl::Duration sync_pending{};                       // The time of the running sync so far.
  // How late the timers of the raft loop fire: the median of the last five seconds.
  std::optional<absl::Duration> processor_delay{};
  ProcessorLoad processor{};
  // For each member that answers, the shortest of the last five round trips.
  std::map<MemberId, absl::Duration> round_trips{};
  // The longest time for which a committed entry has waited for the state machine: the median of
  // the last five seconds, and the value of the last second.
  std::optional<absl::Duration> apply_delay{};
  absl::Duration last_apply_delay{};
  std::optional<DiskSpace> disk{};
  uint32_t priority = kDefaultLeaderPriority;
  // The member is not stopping, damaged, behind with applying, or a standby at its quota.
  bool available = true;

  // The member's own LeaderPolicy sets the remaining fields.
  Slowness slow{};  // The verdict: FindSlowness has found a cause that lasts and is not routine.
  bool settled = true;  // The member's back-off has ended.
  // Why the member last handed over under load, and the rest of the cooldown that began then.
  Slowness overload{};
  absl::Duration cooldown{};
};

// A member is missing if it does not answer.
using VitalsByMember = std::map<MemberId, Vitals>;

// The vitals that one member knows, and its conclusions. They are renewed once a second.
struct ClusterVitals {
  VitalsByMember members;  // Includes this member.
  // Why clients should prefer other members. Empty unless those are a healthy quorum.
  std::string falls_behind;
  std::string yields_leadership;  // Why this member would not stay the leader, or empty.
  EntryPtr long_entry{};  // The entry that this member has been applying for a second, or null.
  std::optional<absl::Duration> clock_skew{};  // See ClusterClock::skew.
};

// A transfer of the leadership that this member began. If it succeeded, `to` leads in `term` + 1.
struct LeaderTransfer {
  Term term = 0;
  MemberId to = 0;
  std::string reason{};  // A clause that can follow "because": "m1 is stopping".
};

// Returns the delay that `cause` adds at member `id`, which must be in `all`. For kLink, it is the
// round trip to the nearest quorum.
std::optional<absl::Duration> DelayOf(SlowCause cause, MemberId id, const VitalsByMember& all,
                                      const raft::Members& members);
// Counts the voters that answer member `id`, and that member itself if it votes.
size_t VotersReached(MemberId id, const VitalsByMember& all, const raft::Members& members);
// Judges member `id` at this moment. To report a member, use Vitals::slow, which has lasted.
Slowness FindSlowness(MemberId id, const VitalsByMember& all, const raft::Members& members);
// Describes `vitals.slow`, to follow "m1 has": "a slow disk (a sync takes 300 ms)".
std::string DescribeSlowness(const Vitals& vitals);

}  // namespace kv
