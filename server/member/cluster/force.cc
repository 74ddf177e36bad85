#include "server/member/cluster/force.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>

#include "base/text.h"
#include "server/member/cluster/fork.h"

namespace kv::cluster {
namespace {

using ForceKind = ForceDecision::Kind;

ForceDecision AlreadyReplaced(const ForceFacts& facts, std::string_view evidence,
                              uint64_t successor) {
  return {.kind = ForceKind::kOver,
          .reason = fmt::format("cluster {:x} has already been replaced: {} cluster {:x}. "
                                "--force-new-cluster has no effect",
                                facts.given_up, evidence, successor)};
}

ForceDecision Refused(const ForceFacts& facts, std::string_view why) {
  return {
      .kind = ForceKind::kRefused,
      .reason = fmt::format(
          "cluster {:x} is not lost: {}. Next: remove --force-new-cluster and restart this member",
          facts.given_up, why)};
}

ForceDecision WouldLoseWrites(const ForceFacts& facts, std::string_view why) {
  return {.kind = ForceKind::kRefused,
          .reason = fmt::format(
              "--force-new-cluster would lose writes: {}. Next: start this member without the "
              "flag, and follow \"kvctl recover plan\". To discard those writes instead, use "
              "--force-new-cluster={}={}",
              why, facts.self.name(),
              recovery::NewForceRequest(ToApi(facts.self), facts.given_up, kDiscardNewer))};
}

// Allows the forced recovery unless another disk or the backup may have writes that this member
// lacks. The operator can skip this check with kDiscardNewer.
ForceDecision DecideByData(const ForceFacts& facts) {
  if (facts.discards_newer) return {};
  const recovery::Disk self = ToApi(facts.self);
  const recovery::Facts others = ToApi(facts.others);
  if (const recovery::Backup* backup = recovery::BackupOfSuccessor(others, facts.given_up)) {
    return WouldLoseWrites(
        facts,
        fmt::format("the backup {} has cluster {:x}, which has already replaced cluster {:x}",
                    backup->url(), backup->cluster_id(), facts.given_up));
  }
  if (facts.self.holds().log_corrupt()) {
    return WouldLoseWrites(facts, "this member's log or identity file is corrupt");
  }
  for (const auto& [who, status] : facts.others.processes) {
    if (!status.ok() || !status->unreadable() || status->has_holds()) continue;
    return WouldLoseWrites(
        facts, "the disk of " + who.name + " is currently unreadable and may have newer data");
  }
  const Position own = LastOf(facts.self);
  const auto reject = [&](const std::string& source, Position last) {
    return WouldLoseWrites(
        facts,
        fmt::format(
            "{} reaches entry {} of term {}, but this member's log ends at entry {} of term {}",
            source, last.index, last.term, own.index, own.term));
  };
  if (const recovery::Backup* backup = recovery::NewerBackup(others, self)) {
    return reject("the backup " + backup->url(), recovery::LastOf(*backup));
  }
  // The backup may have forked into several histories (timelines). Any of them might continue this
  // member's log, so reject the request if one of them is newer.
  for (const recovery::Backup& backup : others.backups()) {
    if (recovery::IsNewerTimeline(others, backup, self)) {
      return reject(fmt::format("timeline {:x} of the backup", backup.cluster_id()),
                    recovery::LastOf(backup));
    }
  }
  const recovery::Disk* other = recovery::NewestDisk(others, self.cluster_id());
  if (other != nullptr && IsNewer(recovery::LastOf(*other), own)) {
    return reject("the disk of " + other->name(), recovery::LastOf(*other));
  }
  for (const BackupEnd& end : facts.others.backups) {
    if (end.error.empty() || end.absent || end.irrelevant) continue;
    return WouldLoseWrites(
        facts, fmt::format("the backup may have newer data, but cannot be read ({})", end.error));
  }
  return {};
}

}  // namespace

std::optional<uint16_t> ForceRequestNumber(std::string_view request) {
  const size_t colon = request.rfind(':');
  return colon == request.npos ? std::nullopt : ParseNumber<uint16_t>(request.substr(colon + 1));
}

uint32_t NextForceNumber(const std::vector<std::string>& rejected) {
  uint32_t next = 0;
  for (const auto& request : rejected)
    next = std::max(next, ForceRequestNumber(request).value_or(1) + 1U);
  return next;
}

ForceDecision DecideForceNewCluster(const ForceFacts& facts) {
  const std::optional<BootstrapMarker>& marker = facts.marker;
  const bool replaced = marker && marker->phase != BootstrapMarker::Phase::kNone &&
                        marker->cluster_id != facts.given_up;
  if (replaced) return AlreadyReplaced(facts, "the bootstrap marker names", marker->cluster_id);
  const NodeStatus& self = facts.self;
  const uint64_t successor = SupersededBy(facts.given_up, facts.others.processes);
  if (successor != 0)
    return AlreadyReplaced(facts, "a peer reports that its successor is", successor);
  // The operator has named the successor of a fork, which may be replaced even while it runs.
  if (facts.given_up != self.cluster_id()) return DecideByData(facts);
  std::set<MemberId> answering;
  if (!self.holds().log_corrupt() && !self.holds().stale()) answering.insert(self.member_id());
  for (const PeerStatus& other : facts.others.processes) {
    if (!other.node_status.ok() || StateOf(*other.node_status) != State::kMember) continue;
    const NodeStatus& node_status = *other.node_status;
    if (Replaces(self, node_status.cluster_id())) continue;
    if (node_status.cluster_id() != self.cluster_id()) {
      return AlreadyReplaced(facts, fmt::format("\"{}\" is a member of", node_status.name()),
                             node_status.cluster_id());
    }
    if (node_status.leader_id() != 0 && node_status.leader_id() != self.member_id()) {
      return Refused(facts, fmt::format("\"{}\" has a leader", node_status.name()));
    }
    answering.insert(node_status.member_id());
  }
  const auto answers = [&answering](MemberId id) { return answering.contains(id); };
  if (raft::IsQuorum(MembersOf(self), answers)) {
    return Refused(facts, fmt::format("{} of its {} voters are running and can elect a leader",
                                      std::ranges::count_if(MembersOf(self).voters, answers),
                                      MembersOf(self).voters.size()));
  }
  return DecideByData(facts);
}

}  // namespace kv::cluster
