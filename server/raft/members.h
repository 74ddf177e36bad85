// The cluster's configuration: its members, which of them vote, and the rules for changing it.
//
// A configuration is a plain value, stored in full in every kMembers entry and every snapshot. It
// takes effect on a member as soon as the entry is in that member's log (§4.1). Changing the voters
// uses joint consensus, where both the old and the new majority must agree (§4.3). A change that
// only affects learners or records leaves the majorities as they are, so it takes a single entry.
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
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "base/entry.h"

namespace kv::raft {

inline constexpr size_t kVotersMax = 15;   // The limit for each of `voters` and `outgoing`.
inline constexpr size_t kMembersMax = 64;  // The limit for all voters and learners together.
inline constexpr size_t kRecordBytesMax = size_t{64} << 10;

// Invariants (IsValid): every list is sorted and has no duplicates or zeros. `voters` is empty only
// if all other lists are. Voters and learners are disjoint. `learners_next` is a subset of
// `outgoing` and disjoint from voters and learners. `removed` is disjoint from all other lists.
// Every record belongs to a member.
struct Members {
  std::vector<MemberId> voters{};
  std::vector<MemberId> outgoing{};       // The old voters while the configuration is joint.
  std::vector<MemberId> learners{};       // They receive the log but have no vote (§4.2.1).
  std::vector<MemberId> learners_next{};  // Outgoing voters that become learners after the change.
  std::map<MemberId, std::string> records{};  // Per-member metadata, opaque to Raft.
  std::vector<MemberId> removed{};            // Ids of removed members. An id is never used again.

  bool IsJoint() const { return !outgoing.empty(); }
  bool IsVoter(MemberId id) const;    // Outgoing voters count too.
  bool IsLearner(MemberId id) const;  // False for members in `learners_next`.
  bool IsMember(MemberId id) const;
  bool IsRemoved(MemberId id) const;
  bool IsSoleVoter(MemberId id) const;  // Whether the vote of `id` alone is a quorum.
  std::vector<MemberId> All() const;    // The sorted ids of voters, outgoing voters and learners.
  bool IsValid() const;

  friend bool operator==(const Members&, const Members&) = default;
};

// The encoding is versioned and deterministic, so members can compare configurations by hash.
// Decoding returns nullopt if the input is truncated, exceeds one of the limits above, has an
// unknown version or describes an invalid configuration.
std::string Encode(const Members& members);
std::optional<Members> DecodeMembers(std::string_view bytes);

// Returns whether `agrees(id)` is true for a majority of `voters` and, in a joint configuration,
// also of `outgoing` (§4.3). Returns false if there are no voters. Calls `agrees` only for voters.
template <typename Agrees>
bool IsQuorum(const Members& members, const Agrees& agrees) {
  const auto majority = [&agrees](const std::vector<MemberId>& ids) {
    size_t count = 0;
    for (const MemberId id : ids) count += agrees(id) ? size_t{1} : size_t{0};
    return count > ids.size() / 2;
  };
  return majority(members.voters) && (!members.IsJoint() || majority(members.outgoing));
}

// Whether the other voters form a quorum without member `id`.
inline bool HasQuorumWithout(const Members& members, MemberId id) {
  return IsQuorum(members, [id](MemberId voter) { return voter != id; });
}

// Returns how many more voters can fail before quorum is lost, given that `is_up(id)` tells which
// are up now. The result is negative if quorum is already lost.
template <typename IsUp>
int FailureTolerance(const Members& members, const IsUp& is_up) {
  const auto spare = [&is_up](const std::vector<MemberId>& ids) {
    return static_cast<int>(std::ranges::count_if(ids, is_up) - std::ssize(ids) / 2 - 1);
  };
  if (!members.IsJoint()) return spare(members.voters);
  return std::min(spare(members.voters), spare(members.outgoing));
}

// Returns the highest index replicated on a quorum, given each member's match index `matched(id)`.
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
  if (!members.IsJoint()) return incoming;
  const Index outgoing = majority(members.outgoing);
  return std::min(incoming, outgoing);
}

// The role of one member after a change.
enum class TargetRole { kVoter, kLearner, kRemoved };

struct MemberTarget {
  MemberId id = 0;
  TargetRole role = TargetRole::kVoter;
  std::optional<std::string> record;  // If unset, the member keeps its current record.
};

// A precondition for a MemberChange. The leader's Replica checks it; Core ignores it.
enum class MemberGuard : uint8_t {
  kNone,
  kAllActive,     // Every voter answers the leader.
  kQuorumActive,  // A majority of the voters not in `targets` answers the leader.
  kCaughtUp,      // Every new voter has at least 90% of the leader's log.
};

// Members that are not in `targets` stay as they are.
struct MemberChange {
  std::vector<MemberTarget> targets;
  // If set, the change fails with kConfigChanged unless the current configuration equals `from`.
  std::optional<Members> from{};
  MemberGuard guard = MemberGuard::kNone;
};

enum class ChangeRefusal {
  kNone,
  kNotLeader,
  kInProgress,      // An earlier change is uncommitted, or the configuration is still joint.
  kNotEstablished,  // The leader has not committed an entry of its own term yet (§4.1).
  kTransferring,    // A leadership transfer is in progress.
  kNoVoter,         // No voter would be left.
  kUnknownMember,   // The member to remove does not exist.
  kWasRemoved,      // The id belonged to a removed member and is never used again.
  kNothingChanges,
  kInvalid,        // A zero or repeated id, an oversized record, or a record with kRemoved.
  kTooMany,        // kVotersMax or kMembersMax would be exceeded.
  kConfigChanged,  // MemberChange::from is not the current configuration.
  kInactive,       // The MemberGuard failed, because too few members answer.
  kNotCaughtUp,    // The MemberGuard failed, because a target's log is too far behind.
};
std::string_view Describe(ChangeRefusal refusal);

// PlanChange returns the configuration that results from applying a change. The current
// configuration (`from`) must not be joint. The result (`next`) is joint if the voters change.
struct ChangeOutcome {
  ChangeRefusal refusal = ChangeRefusal::kNone;
  Members next;
};
ChangeOutcome PlanChange(const Members& from, const MemberChange& change);

// Returns the configuration that follows a joint one. Old voters that are not among the new voters
// become learners or are removed.
Members LeaveJoint(const Members& joint);

}  // namespace kv::raft
