#include "storage/backup/succession.h"

#include <algorithm>

#include "storage/backup/old_heads.h"

namespace kv::backup {
namespace {

bool Continues(const ClusterBackup& next, const ClusterBackup& old) {
  if (IsSameCluster(next.id, old.id) || HasSeen(old, next.id)) return false;
  if (!old.head.relations && !EndsBefore(old, next)) return false;
  // If `old` never stored a key, it has nothing to lose, so treat `next` as its successor. This is
  // typically a fresh installation that a restore has replaced.
  if (old.head.last.revision == 1 && HasSeen(next, old.id)) return true;
  const std::vector<SourceCluster> sources = next.head.relations.value_or(Relations()).sources;
  if (sources.empty()) return SeemsRestoredFromEnd(old, next);
  const auto source = std::ranges::find_if(
      sources, [&old](const SourceCluster& one) { return IsSameCluster(one.cluster_id, old.id); });
  // `next` must have been restored from `old` at its last revision, possibly through intermediate
  // clusters. `old` must also have stopped before any of those started. Check that here, because
  // their own backups may have been deleted.
  return source != sources.end() && source->revision >= old.head.last.revision &&
         std::none_of(source + 1, sources.end(),
                      [&old](const SourceCluster& one) { return HasSeen(old, one.cluster_id); });
}

}  // namespace

bool HasSeen(const ClusterBackup& backup, uint64_t other) {
  return backup.head.relations &&
         std::ranges::any_of(backup.head.relations->seen,
                             [other](uint64_t id) { return IsSameCluster(id, other); });
}

uint64_t FindSuccessor(const ClusterBackup& backup, std::span<const ClusterBackup> all) {
  uint64_t successor = 0;
  for (const ClusterBackup& other : all) {
    if (other.id != backup.id && IsSameCluster(other.id, backup.id)) return 0;
    if (Continues(other, backup)) successor = other.id;
  }
  return successor;
}

std::vector<uint64_t> FindCandidates(std::span<const ClusterBackup> all) {
  std::vector<uint64_t> candidates;
  for (const ClusterBackup& backup : all) {
    if (FindSuccessor(backup, all) == 0) candidates.push_back(backup.id);
  }
  return candidates;
}

bool MayHaveUsedSetting(const ClusterBackup& backup, std::span<const ClusterBackup> all,
                        uint64_t restore_setting) {
  if (restore_setting == 0) return false;
  if (backup.head.relations) return backup.head.relations->restore_setting == restore_setting;
  return SeemsRestored(backup.head.last.revision) && FindSuccessor(backup, all) == 0;
}

}  // namespace kv::backup
