#include "server/member/cluster/fork.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <map>
#include <ranges>
#include <set>

#include "server/kv/command.h"
#include "server/kv/command_table.h"

namespace kv::cluster {

bool MayWriteData(const Entry& entry) {
  if (entry.kind != EntryKind::kCommand) return false;
  const std::optional<CommandView> command = ReadCommand(entry.data);
  const std::optional<CommandTraits> traits = command ? TraitsOf(command->kind) : std::nullopt;
  return !traits || traits->issuer != CommandTraits::Issuer::kMember;
}

bool MayHaveWritesAfter(Position kept, Position base, std::span<const EntryPtr> entries) {
  // If this log is no newer than the other log, which ends at `kept`, then the other log has every
  // entry that is committed in this one (Raft thesis §3.6.1).
  if (!IsNewer(entries.empty() ? base : entries.back()->position(), kept)) return false;
  // True if the other log has the entry `at`, and so all earlier entries (Log Matching, §3.5).
  const auto is_kept = [kept](Position at) {
    return at.term == kept.term && at.index <= kept.index;
  };
  for (const EntryPtr& entry : entries | std::views::reverse) {
    if (is_kept(entry->position())) return false;
    if (MayWriteData(*entry)) return true;
  }
  // The entries up to `base` are compacted, so assume a write unless the other log has them.
  return !is_kept(base);
}

const Ancestor* FindAncestor(const Ancestors& ancestors, uint64_t cluster_id) {
  const auto found = std::ranges::find(ancestors.clusters(), cluster_id, &Ancestor::cluster_id);
  return found == ancestors.clusters().end() ? nullptr : &*found;
}

bool Replaces(const NodeStatus& process, uint64_t cluster_id) {
  return FindAncestor(process.ancestors(), cluster_id) != nullptr;
}

const NodeStatus* FindSuccessor(uint64_t cluster_id, const std::vector<PeerStatus>& seen) {
  const NodeStatus* successor = nullptr;
  for (const NodeStatus* disk : ResponsesWithLog(seen)) {
    if (StateOf(*disk) != State::kMember || !Replaces(*disk, cluster_id)) continue;
    if (successor == nullptr || Replaces(*disk, successor->cluster_id())) {
      successor = disk;
    }
  }
  return successor;
}

uint64_t SupersededBy(uint64_t cluster_id, const std::vector<PeerStatus>& seen) {
  if (const NodeStatus* successor = FindSuccessor(cluster_id, seen)) return successor->cluster_id();
  for (const auto& [who, status] : seen) {
    if (status.ok() && status->cluster_id() == cluster_id && status->superseded_by() != 0) {
      return status->superseded_by();
    }
  }
  return 0;
}

std::vector<std::string> DescribeForks(const NodeStatus& self,
                                       const std::vector<PeerStatus>& seen) {
  std::map<uint64_t, std::set<std::string>> names;
  for (const NodeStatus* disk : ResponsesWithLog(seen)) {
    const Ancestor* ancestor = FindAncestor(self.ancestors(), disk->cluster_id());
    // A member of an ancestor has not forked if our cluster kept at least as much of the log as
    // that member has.
    const bool is_behind =
        ancestor != nullptr && !IsNewer(LastOf(*disk), ToPosition(ancestor->kept()));
    if (is_behind || disk->holds().stale()) continue;
    // The process shares history with our cluster if it names our cluster as its successor, or if
    // its cluster is one of our ancestors or also replaced one of them.
    const auto is_shared = [disk](const Ancestor& own) {
      return own.cluster_id() == disk->cluster_id() || Replaces(*disk, own.cluster_id());
    };
    const bool related = disk->superseded_by() == self.cluster_id() ||
                         std::ranges::any_of(self.ancestors().clusters(), is_shared);
    if (related && disk->cluster_id() != self.cluster_id())
      names[disk->cluster_id()].insert(disk->name());
  }
  std::vector<std::string> warnings;
  for (const auto& [cluster_id, members] : names) {
    warnings.push_back(
        fmt::format("the history has forked: cluster {:x} ({}) may have writes that this cluster "
                    "lacks; run \"kvctl recover plan\" and choose which history to keep",
                    cluster_id, fmt::join(members, ", ")));
  }
  return warnings;
}

}  // namespace kv::cluster
