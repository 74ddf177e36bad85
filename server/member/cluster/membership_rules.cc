#include "server/member/cluster/membership_rules.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

#include "base/text.h"

namespace kv::cluster {

std::optional<uint64_t> PodOrdinal(std::string_view prefix, std::string_view name) {
  if (prefix.empty() || !name.starts_with(prefix)) return std::nullopt;
  name.remove_prefix(prefix.size());
  if (!name.starts_with('-')) return std::nullopt;
  const std::string_view digits = name.substr(1);
  if (digits.size() > 1 && digits.front() == '0') return std::nullopt;
  return ParseNumber<uint64_t>(digits);
}

bool IsWanted(const ReconcilerOptions& options, const DesiredCount& desired,
              std::string_view name) {
  const std::optional<uint64_t> ordinal = PodOrdinal(options.pod_prefix, name);
  return !ordinal || desired.Wants(*ordinal);
}

const MemberActivity& ActivityOf(const MemberActivities& activities, MemberId id) {
  static const MemberActivity unknown;
  const auto at = activities.find(id);
  return at == activities.end() ? unknown : at->second;
}

bool ShareAny(const std::vector<std::string>& left, const std::vector<std::string>& right) {
  return std::ranges::find_first_of(left, right) != left.end();
}

std::string NameOf(const raft::Members& members, MemberId id) {
  const std::optional<MemberRecord> record = RecordOf(members, id);
  return fmt::format("{} (member {:x})", record ? record->name : "?", id);
}

std::vector<MemberId> ManagedMembersNamed(const raft::Members& members, std::string_view name) {
  std::vector<MemberId> ids;
  for (const MemberId id : members.All()) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    if (record && record->managed && record->name == name) ids.push_back(id);
  }
  return ids;
}

VoterLimit LimitFor(const ReconcilerOptions& options, const raft::Members& members,
                    const MemberRecord& learner) {
  std::vector<VoterLimit> limits;
  for (const MemberId id : members.voters) {
    const std::optional<MemberRecord> voter = RecordOf(members, id);
    if (!voter || !voter->managed) continue;
    limits.push_back(voter->limit.max_voters == 0 ? options.limit() : voter->limit);
  }
  if (limits.empty()) limits.push_back(options.limit());
  std::ranges::sort(limits, {}, &VoterLimit::max_voters);
  const size_t learner_limit =
      learner.limit.max_voters == 0 ? raft::kVotersMax : learner.limit.max_voters;
  const auto with_standbys = std::ranges::count_if(limits, &VoterLimit::standbys);
  return {.max_voters = std::min(learner_limit, limits[limits.size() / 2].max_voters),
          .standbys = learner.limit.standbys || 2 * with_standbys >= std::ssize(limits)};
}

raft::MemberChange RecordChange(const raft::Members& members, MemberId id,
                                const MemberRecord& record) {
  const auto role = members.IsVoter(id) ? raft::TargetRole::kVoter : raft::TargetRole::kLearner;
  raft::MemberChange change;
  change.targets.push_back({.id = id, .role = role, .record = Encode(record)});
  change.from = members;
  return change;
}

std::string DescribeQuorum(std::string_view pod_prefix, const raft::Members& members) {
  const size_t quorum = members.voters.size() / 2 + 1;
  std::vector<std::string> names;
  std::vector<uint64_t> ordinals;
  for (const MemberId id : members.voters) {
    const std::optional<MemberRecord> record = RecordOf(members, id);
    names.push_back(record ? record->name : NameOf(members, id));
    if (const auto ordinal = PodOrdinal(pod_prefix, names.back())) ordinals.push_back(*ordinal);
  }
  std::ranges::sort(names);
  std::string needs = fmt::format("{} of {}", quorum, fmt::join(names, ", "));
  std::ranges::sort(ordinals);
  if (pod_prefix.empty() || ordinals.size() < quorum) return needs;
  return needs + fmt::format("; if the StatefulSet was scaled down, scale it to {} or more",
                             ordinals[quorum - 1] + 1);
}

size_t CountActive(const std::vector<MemberId>& voters, const MemberActivities& activities) {
  return static_cast<size_t>(std::ranges::count_if(voters, [&activities](MemberId id) {
    const MemberActivity& activity = ActivityOf(activities, id);
    return activity.active && !activity.stalled && !activity.stopping;
  }));
}

bool IsMajority(size_t count, const std::vector<MemberId>& voters) {
  return count > voters.size() / 2;
}

}  // namespace kv::cluster
