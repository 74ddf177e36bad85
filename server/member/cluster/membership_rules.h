// Options and pure helper functions shared by the leader's automatic membership decisions
// (join_policy.h, restart_lock.h, reconciler.h).
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"
#include "server/member/cluster/platform.h"
#include "server/raft/members.h"
#include "server/replica/forward.h"

namespace kv::cluster {

// How many automatically joined learners may be catching up at the same time.
inline constexpr size_t kCatchingUpMax = 2;

// Options for members that joined through discovery (MemberRecord::managed). If `pod_prefix` is
// set, their names must have the form `<pod_prefix>-<ordinal>`.
struct ReconcilerOptions {
  std::string pod_prefix;  // "kvd" for kvd-0, kvd-1 and so on. Empty outside a StatefulSet.
  // --membership-timeout: how long a member must be unreachable before an empty disk may replace
  // it. The leader also polls the desired count at this interval.
  absl::Duration membership_timeout = absl::Seconds(10);
  bool standby_learners = false;  // Accept members beyond max_voters, as standbys.
  // This member's --max-voters. LimitFor computes the limit that actually applies.
  size_t max_voters = 7;

  VoterLimit limit() const { return {.max_voters = max_voters, .standbys = standby_learners}; }
  // How long a scaled-down member must be unreachable before the leader removes it without being
  // asked. The desired count must also have stayed the same for this long, over at least three
  // reads.
  absl::Duration removal_timeout() const { return 3 * membership_timeout; }
};

// Returns 3 for the name `kvd-3` and the prefix `kvd`. Returns nothing for other names, `kvd-03`
// included.
std::optional<uint64_t> PodOrdinal(std::string_view prefix, std::string_view name);

// Whether the desired count includes this pod. True for names without an ordinal.
bool IsWanted(const ReconcilerOptions& options, const DesiredCount& desired, std::string_view name);

// The leader's current view of a member.
struct MemberActivity {
  bool active = false;        // It answers and replicates the log.
  bool acknowledged = false;  // It acknowledged log entries to this leader.
  bool caught_up = false;     // It has kept up with the leader for a few seconds.
  bool stopping = false;      // It holds the restart lock, so it may stop at any moment.
  bool leaving = false;       // It asked to leave, but still votes until it is removed.
  bool stalled = false;       // It answers, but its disk hangs, so it can't help to commit writes.
  // Time since it was last active, or since this leader was elected.
  absl::Duration silent_for = absl::ZeroDuration();
};
using MemberActivities = std::map<MemberId, MemberActivity>;
// Returns default values for an unknown id.
const MemberActivity& ActivityOf(const MemberActivities& activities, MemberId id);

// Whether the two lists have a URL in common.
bool ShareAny(const std::vector<std::string>& left, const std::vector<std::string>& right);
std::string NameOf(const raft::Members& members, MemberId id);  // Like "kvd-3 (member 1f)".
// Returns the managed members with this name: usually one, or two while one replaces the other.
std::vector<MemberId> ManagedMembersNamed(const raft::Members& members, std::string_view name);

// Returns the voter limit that decides whether a learner with this record gets a vote or becomes a
// standby. It comes from the flags that the members have published, so it doesn't depend on who
// leads. `options` is only the default for voters that have not published a limit.
//
// - `max_voters` is the highest limit that both the learner and at least half of the voters allow.
// - `standbys` is set if the learner or at least half of the voters have --standby-learners.
VoterLimit LimitFor(const ReconcilerOptions& options, const raft::Members& members,
                    const MemberRecord& learner);

// Returns a change that replaces a member's record. The change fails if the configuration has
// changed in the meantime, so it cannot revert a promotion.
raft::MemberChange RecordChange(const raft::Members& members, MemberId id,
                                const MemberRecord& record);

// Describes the quorum for users, for example "2 of kvd-0, kvd-1, kvd-2". In a StatefulSet, the
// text also says how many pods the quorum needs.
std::string DescribeQuorum(std::string_view pod_prefix, const raft::Members& members);

// The number of voters that are active, and neither stalled nor about to stop.
size_t CountActive(const std::vector<MemberId>& voters, const MemberActivities& activities);
bool IsMajority(size_t count, const std::vector<MemberId>& voters);

}  // namespace kv::cluster
