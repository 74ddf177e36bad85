#include "storage/backup/succession.h"

#include <algorithm>

#include "storage/snapshot/restore.h"

namespace kv::backup {
namespace {

constexpr auto kBump = static_cast<Revision>(kRevisionBump);

// Whether the last write or heartbeat of `old` is no later than the oldest state of `next`. If
// `old` ran kvd 0.3.0, these timestamps are the only evidence that it stopped before `next`
// started.
bool EndsBefore(const ClusterBackup& old, const ClusterBackup& next) {
  return old.head.last.time <= next.head.first.time;
}

// Guesses from the revisions whether `next` was restored from the last state of `old`, because kvd
// 0.3.0 did not record a restore's source. A restore adds a multiple of kBump to the revision, so
// the gap from the last revision of `old` to the first of `next` should be at or slightly above
// such a multiple. If it is slightly below, `old` accepted more writes after the restored state.
bool SeemsRestoredFromEnd(const ClusterBackup& old, const ClusterBackup& next) {
  const Revision first = next.head.first.revision;
  const Revision last = old.head.last.revision;
  return last > 0 && first > last && first - last >= kBump && (first - last) % kBump < kBump / 2;
}

bool Continues(const ClusterBackup& next, const ClusterBackup& old) {
  if (IsSameCluster(next.id, old.id) || HasSeen(old, next.id)) return false;
  if (!old.head.relations && !EndsBefore(old, next)) return false;
  // If `old` never stored a key, it has nothing to lose, so treat `next` as its successor. This is
  // typically a fresh installation that a restore has replaced.
  if (old.head.last.revision == 1 && HasSeen(next, old.id)) return true;
  const std::vector<SourceCluster> sources = next.head.relations.value_or(Relations()).sources;
  if (sources.empty()) return SeemsRestoredFromEnd(old, next) && EndsBefore(old, next);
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
  // A revision above kBump indicates that the cluster was restored from a backup.
  return backup.head.last.revision > kBump && FindSuccessor(backup, all) == 0;
}

}  // namespace kv::backup
