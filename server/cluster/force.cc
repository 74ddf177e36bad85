#include "server/cluster/force.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <utility>

#include "base/mark.h"

namespace kv::cluster {
namespace {

using ForceKind = ForceDecision::Kind;

ForceDecision Over(const ForceFacts& facts, std::string_view evidence, uint64_t now) {
  return {.kind = ForceKind::kOver,
          .reason = fmt::format("cluster {:x} was given up before: {} cluster {:x}. "
                                "--force-new-cluster has no effect",
                                facts.cluster_id, evidence, now)};
}

ForceDecision Refused(const ForceFacts& facts, std::string_view why) {
  return {.kind = ForceKind::kRefused,
          .reason = fmt::format("cluster {:x} is not lost: {}. Next: remove "
                                "--force-new-cluster and start this member again",
                                facts.cluster_id, why)};
}

}  // namespace

ForceDecision DecideForceNewCluster(const ForceFacts& facts) {
  const std::optional<Marker>& marker = facts.marker;
  bool replaced =
      marker && marker->phase != Marker::Phase::kNone && marker->cluster_id != facts.cluster_id;
  if (MUTANT("force.marker_unheeded")) replaced = false;
  if (replaced) {
    return Over(facts, "the marker names", marker->cluster_id);
  }
  std::set<MemberId> answering = {facts.self};
  for (const PeerStatus& other : facts.others) {
    if (!other.node_status.ok() || other.node_status->state != State::kMember) continue;
    const NodeStatus& node_status = *other.node_status;
    if (node_status.cluster_id != facts.cluster_id) {
      if (MUTANT("force.successor_overlooked")) continue;
      return Over(facts, fmt::format("\"{}\" is a member of", node_status.name),
                  node_status.cluster_id);
    }
    bool has_leader = node_status.leader != 0 && node_status.leader != facts.self;
    if (MUTANT("force.beside_a_leader")) has_leader = false;
    if (has_leader) {
      return Refused(facts, fmt::format("\"{}\" has a leader", node_status.name));
    }
    answering.insert(node_status.member_id);
  }
  const auto answers = [&answering](MemberId id) { return answering.contains(id); };
  bool is_quorum = raft::IsQuorum(facts.members, answers);
  if (MUTANT("force.beside_a_quorum")) is_quorum = false;
  if (is_quorum) {
    return Refused(facts, fmt::format("{} of its {} voters run, which can elect a leader",
                                      std::ranges::count_if(facts.members.voters, answers),
                                      facts.members.voters.size()));
  }
  return {};
}

}  // namespace kv::cluster
