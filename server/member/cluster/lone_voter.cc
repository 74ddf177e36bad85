#include "server/member/cluster/lone_voter.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

#include "base/coverage.h"
#include "base/status.h"
#include "server/replica/forward.h"

namespace kv::cluster {
namespace {

using LoneKind = LoneDecision::Kind;

// How long to wait for a response from a process that might not exist (Others::doubtful).
constexpr absl::Duration kDoubtfulPeerTimeout = absl::Minutes(2);
constexpr VoterLimit kOneVoter{.max_voters = 1, .standbys = true};

// Whether the cluster has standbys, or is configured for one voter plus standbys. The configuration
// matters because the other pods may not be standbys yet, or may have been removed while offline.
bool RunsWithStandbys(const raft::Members& members) {
  return std::ranges::any_of(members.All(), [&members](MemberId id) {
    const VoterLimit limit = RecordOf(members, id).value_or(MemberRecord()).limit;
    return IsStandby(members, id) || (members.IsVoter(id) && limit == kOneVoter);
  });
}

// Checks one peer's response. Returns kStale if it proves that our data directory is an old copy,
// kWaits if the peer can't tell yet, and the default (kLeads) if it raises no objection.
LoneDecision DecideFromResponse(const LoneVoter& self, const NodeStatus& other) {
  const bool gone = StateOf(other) == State::kRemoved || self.members.IsRemoved(other.member_id());
  if (other.cluster_id() != self.cluster_id || gone) return {};
  const bool known = self.members.IsMember(other.member_id());
  if (StateOf(other) != State::kMember) {
    // Don't wait for a halted process that is in our member list, because it may be waiting for us.
    if (known) return {};
    return {.kind = LoneKind::kWaits, .reason = "is HALTED; see its log for the reason"};
  }
  if (!known) {
    return {.kind = LoneKind::kStale,
            .reason = fmt::format("its member list lacks member {:x} (\"{}\") of the same cluster",
                                  other.member_id(), other.name())};
  }
  if (!other.has_holds()) return {.kind = LoneKind::kWaits, .reason = "has not opened its log yet"};
  return {};
}

}  // namespace

std::string Unconfirmed::Check(const std::vector<PeerStatus>& seen) {
  for (const auto& [who, other] : seen) {
    if (!other.ok() || StateOf(*other) != State::kMember || !other->has_holds()) continue;
    if (!members.contains(other->member_id())) continue;
    if (other->holds().commit() > last_index) {
      return fmt::format(
          "its log ended at entry {} when kvd started, but \"{}\" knows that entry {} is committed",
          last_index, other->name(), other->holds().commit());
    }
    members.erase(other->member_id());
  }
  return {};
}

Others FindOthers(const Discovery& discovery, const std::string& name,
                  const std::optional<DesiredCount>& desired,
                  const absl::StatusOr<std::vector<std::string>>& names) {
  Others others;
  const auto add = [&](const ListedMember& listed, bool exists) {
    if (listed.name == name ||
        std::ranges::find(others.listed, listed.name, &ListedMember::name) != others.listed.end()) {
      return;
    }
    others.listed.push_back(listed);
    if (!exists) others.doubtful.insert(listed.name);
  };
  if (!discovery.in_stateful_set()) {
    for (const ListedMember& candidate : discovery.join_list) add(candidate, /*exists=*/false);
    return others;
  }
  // `names` lists the pods found in DNS. Consider it complete only if it includes this process,
  // because otherwise it is outdated or belongs to another Service.
  const bool has_names = names.ok() && std::ranges::find(*names, name) != names->end();
  const bool has_count = desired && desired->kind == DesiredCount::Kind::kCount &&
                         desired->count > 0 && desired->count <= raft::kMembersMax;
  if (names.ok()) {
    for (const std::string& each : *names) add(discovery.Pod(each), /*exists=*/true);
  }
  if (has_count) {
    // A desired pod that is missing from a complete DNS list might not exist. Without such a list,
    // assume that every desired pod exists.
    for (const ListedMember& candidate : discovery.Pods(desired->first, desired->count))
      add(candidate, /*exists=*/!has_names);
  }
  if (has_count) return others;
  const std::string reason = desired && !desired->reason.empty() ? ": " + desired->reason : "";
  if (!has_names) {
    others.unknown = "neither the desired member count nor the pod names are known" + reason;
  } else if (desired) {
    others.uncounted = "the desired member count is unknown" + reason;
  }
  return others;
}

LoneDecision DecideMayLeadAlone(const LoneVoter& self, const Others& others,
                                const std::vector<PeerStatus>& seen, absl::Duration waited) {
  std::vector<std::string> wait_reasons;
  bool has_time_limit = RunsWithStandbys(self.members);
  bool lost = false;  // A known process does not answer; its machine may be lost.
  if (!others.unknown.empty()) wait_reasons.push_back(others.unknown);
  if (!others.uncounted.empty() && waited < kDoubtfulPeerTimeout)
    wait_reasons.push_back(others.uncounted);
  for (const auto& [who, node_status] : seen) {
    std::string reason;
    if (node_status.ok() && node_status->unreadable() && node_status->cluster_id() == 0) {
      reason = "its disk cannot be read";
    } else if (node_status.ok()) {
      LoneDecision decision = DecideFromResponse(self, *node_status);
      if (decision.kind == LoneKind::kStale) {
        COVER("lone_voter.is_told");
        return decision;
      }
      reason = std::move(decision.reason);
      // This peer is in our cluster but not in our member list. That suggests that our data
      // directory is an old copy, so wait without a time limit.
      if (!reason.empty() && !self.members.IsMember(node_status->member_id()))
        has_time_limit = false;
    } else if (waited < kDoubtfulPeerTimeout || !others.doubtful.contains(who.name)) {
      reason = Message(node_status.status());
      lost |= !others.doubtful.contains(who.name);
    }
    if (reason.empty()) continue;
    wait_reasons.push_back(
        fmt::format("{} ({}): {}", who.name, fmt::join(who.peer_urls, ","), reason));
  }
  Unconfirmed unconfirmed{.members = {self.members.learners.begin(), self.members.learners.end()},
                          .last_index = self.last_index};
  if (std::string evidence = unconfirmed.Check(seen); !evidence.empty())
    return {.kind = LoneKind::kStale, .reason = std::move(evidence)};
  if (wait_reasons.empty() || (has_time_limit && waited >= kDoubtfulPeerTimeout))
    return {.unconfirmed = std::move(unconfirmed)};
  COVER("lone_voter.waits");
  const char* outlook = lost ? "; if a machine is permanently lost, delete its pod" : "";
  if (has_time_limit) outlook = "; the wait ends two minutes after startup";
  return {.kind = LoneKind::kWaits,
          .reason = fmt::format(
              "to confirm that cluster {:x} has no other leader: the data directory lists this "
              "member as the only voter, but may be an old copy; no response yet: {}{}",
              self.cluster_id, fmt::join(wait_reasons, "; "), outlook)};
}

}  // namespace kv::cluster
