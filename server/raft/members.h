// The cluster's configuration: its members, which of them vote, and the rules for changing it.
//
// A configuration is a plain value. Each kMembers entry and each snapshot contains a whole one. It
// takes effect on a member as soon as the entry is in its log (§4.1). A change of voters passes
// through a joint configuration, in which the old and the new majority must both agree (§4.3). A
// change of learners or records alone moves no majority and needs one entry only.
//
// All functions are pure.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "base/entry.h"
#include "base/mark.h"

namespace kv::raft {

inline constexpr size_t kVotersMax = 15;   // In `voters`, and again in `outgoing`.
inline constexpr size_t kMembersMax = 64;  // Voters, outgoing voters and learners together.
inline constexpr size_t kRecordBytesMax = size_t{64} << 10;  // One member's record.

// Invariants (IsValid): every list is sorted, without duplicates and without 0. `voters` is empty
// only if everything is. Voters and learners are disjoint. `learners_next` is a subset of
// `outgoing` and disjoint from voters and learners. `removed` is disjoint from all other lists.
// Every record belongs to a member.
struct Members {
  std::vector<MemberId> voters{};
  std::vector<MemberId> outgoing{};       // The old voters while the configuration is joint.
  std::vector<MemberId> learners{};       // Receive the log but have no vote (§4.2.1).
  std::vector<MemberId> learners_next{};  // Outgoing voters that become learners after the change.
  std::map<MemberId, std::string> records{};  // Data of each member. Not interpreted here.
  std::vector<MemberId> removed{};            // Ids of removed members. An id is never used again.

  bool IsJoint() const { return !outgoing.empty(); }
  bool IsVoter(MemberId id) const;    // In `voters` or `outgoing`: its vote counts.
  bool IsLearner(MemberId id) const;  // In `learners`.
  bool IsMember(MemberId id) const;   // A voter or a learner.
  bool IsRemoved(MemberId id) const;
  bool IsSoleVoter(MemberId id) const;  // Its own vote is always a majority.
  std::vector<MemberId> All() const;    // Voters, outgoing voters and learners; sorted.
  bool IsValid() const;

  friend bool operator==(const Members&, const Members&) = default;
};

// A versioned and deterministic encoding: equal values have equal bytes, so that members can
// compare hashes. Decoding returns nothing if the bytes are truncated, exceed a limit above, have
// an unknown version or describe an invalid value.
std::string Encode(const Members& members);
std::optional<Members> DecodeMembers(std::string_view bytes);

// Returns whether `holds(id)` is true for a majority of `voters` and, while joint, also for a
// majority of `outgoing` (§4.3). False without voters. Calls `holds` for voters only.
template <typename Holds>
bool IsQuorum(const Members& members, const Holds& holds) {
  const auto majority = [&holds](const std::vector<MemberId>& ids) {
    size_t agree = 0;
    for (const MemberId id : ids) agree += holds(id) ? size_t{1} : size_t{0};
    if (MUTANT("raft.half_is_a_majority")) return agree * 2 >= ids.size();
    return agree > ids.size() / 2;
  };
  if (MUTANT("raft.joint_needs_new_majority_only")) return majority(members.voters);
  return majority(members.voters) && (!members.IsJoint() || majority(members.outgoing));
}

// How many of the voters for which `is_up(id)` is true may fail before the rest is no quorum.
// Negative if they are no quorum now.
template <typename IsUp>
int SpareVoters(const Members& members, const IsUp& is_up) {
  const auto spare = [&is_up](const std::vector<MemberId>& ids) {
    return static_cast<int>(std::ranges::count_if(ids, is_up) - std::ssize(ids) / 2 - 1);
  };
  return std::min(spare(members.voters),
                  spare(members.IsJoint() ? members.outgoing : members.voters));
}

// Returns the largest index that a quorum has reached. `matched(id)` is the index of one member.
template <typename Matched>
Index QuorumIndex(const Members& members, const Matched& matched);

// The role of one member after a change.
enum class TargetRole { kVoter, kLearner, kRemoved };

struct MemberTarget {
  MemberId id = 0;
  TargetRole fate = TargetRole::kVoter;
  std::optional<std::string> record;  // Empty: the member keeps its record.
};

// A condition for a change. The leader's shell checks it, because the core takes any valid change.
enum class MemberGuard : uint8_t {
  kNone,
  kAllActive,     // Every voter answers the leader.
  kQuorumActive,  // A majority of the voters that the change does not name answers.
  kCaughtUp,      // Every target that becomes a voter has nine tenths of the leader's log.
};

// Members that are not in `targets` stay as they are.
struct MemberChange {
  std::vector<MemberTarget> targets;
  // The configuration that the change was made for. The change is refused if another one is in
  // force. Empty: any configuration.
  std::optional<Members> from{};
  MemberGuard guard = MemberGuard::kNone;
};

enum class ChangeRefusal {
  kNone,
  kNotLeader,
  kUnderWay,        // An earlier change is not committed, or its joint configuration not left.
  kNotEstablished,  // The leader has not committed an entry of its own term yet (§4.1).
  kTransferring,    // A leadership transfer is in progress.
  kNoVoter,         // No voter would be left.
  kUnknownMember,   // The member to remove does not exist.
  kWasRemoved,      // The id belonged to a removed member and is never used again.
  kNothingChanges,
  kInvalid,  // A zero id, a duplicate id, a record for a removed member or a record over the limit.
  kTooMany,  // kVotersMax or kMembersMax would be exceeded.
  kMoved,    // MemberChange::from is not the configuration in force.
  kInactive,     // MemberGuard: too few members answer.
  kNotCaughtUp,  // MemberGuard: a target's log is too far behind.
};

// Applies a change to `from`, which must not be joint. `next` is joint if the voters change.
struct ChangeOutcome {
  ChangeRefusal refusal = ChangeRefusal::kNone;
  Members next;
};
ChangeOutcome PlanChange(const Members& from, const MemberChange& change);

// Returns the configuration after a joint one: outgoing voters become learners or are removed.
Members LeaveJoint(const Members& joint);

template <typename Matched>
Index QuorumIndex(const Members& members, const Matched& matched) {
  const auto majority = [&matched](const std::vector<MemberId>& ids) -> Index {
    if (ids.empty()) return 0;
    KV_CHECK(ids.size() <= kVotersMax);
    std::array<Index, kVotersMax> reached;
    const auto end = std::ranges::transform(ids, reached.begin(), std::cref(matched)).out;
    const auto middle = reached.begin() + ids.size() / 2;
    std::nth_element(reached.begin(), middle, end, std::greater<>());
    return *middle;
  };
  const Index incoming = majority(members.voters);
  if (MUTANT("raft.joint_needs_new_majority_only")) return incoming;
  if (!members.IsJoint()) return incoming;
  const Index outgoing = majority(members.outgoing);
  return incoming < outgoing ? incoming : outgoing;
}

}  // namespace kv::raft
