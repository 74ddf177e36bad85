#include "proto/recovery_rules.h"

#include <fmt/format.h>

#include <algorithm>
#include <tuple>

#include "absl/time/time.h"
#include "base/timeline_id.h"

namespace kv::recovery {

std::string NewForceRequest(const Disk& disk, uint64_t given_up, std::string_view suffix) {
  const std::string order = fmt::format("{:x}{}", given_up, suffix);
  const uint32_t number = disk.recovery().next_force_number();
  return number == 0 ? order : fmt::format("{}:{}", order, number);
}

const kvd::v1::Ancestor* FindAncestor(const Ancestors& ancestors, uint64_t cluster_id) {
  const auto found = std::ranges::find(ancestors, cluster_id, &kvd::v1::Ancestor::cluster_id);
  return found == ancestors.end() ? nullptr : &*found;
}

std::vector<const Disk*> ResponsesWithLog(const Facts& facts) {
  std::vector<const Disk*> disks;
  for (const Process& process : facts.processes()) {
    if (process.node_status().has_log()) disks.push_back(&process.node_status());
  }
  const auto is_given_up = [](const Disk* disk) { return disk->recovery().given_up(); };
  if (!std::ranges::all_of(disks, is_given_up)) std::erase_if(disks, is_given_up);
  return disks;
}

const Disk* NewestDisk(const Facts& facts, uint64_t cluster_id) {
  const Disk* newest = nullptr;
  for (const Disk* disk : ResponsesWithLog(facts)) {
    if (disk->cluster_id() != cluster_id) continue;
    if (newest == nullptr || IsNewer(LastOf(*disk), LastOf(*newest))) newest = disk;
    if (LastOf(*disk) == LastOf(*newest) && newest->recovery().state_corrupt()) newest = disk;
  }
  return newest;
}

std::vector<Backup> RestoreCandidates(const Facts& facts) {
  std::vector<Backup> candidates;
  for (const Backup& backup : facts.backups()) {
    const bool continued = std::ranges::any_of(facts.backups(), [&backup](const Backup& other) {
      return other.error().empty() && other.cluster_id() == backup.continued_by();
    });
    if (backup.error().empty() && !continued) candidates.push_back(backup);
  }
  std::ranges::sort(candidates, {}, [](const Backup& backup) {
    return std::tuple(-backup.log().time_ms(), backup.cluster_id());
  });
  return candidates;
}

std::string DescribeBackup(const Backup& backup) {
  const std::string time = absl::FormatTime(
      "%Y-%m-%dT%H:%M:%SZ", absl::FromUnixMillis(backup.log().time_ms()), absl::UTCTimeZone());
  std::string text = fmt::format("cluster {:x} (revision {} at {}", backup.cluster_id(),
                                 backup.log().revision(), time);
  if (backup.restored_revision() != 0) {
    const std::string source =
        backup.restored_from() == 0 ? "etcd" : fmt::format("cluster {:x}", backup.restored_from());
    text += fmt::format(", restored from {} at revision {}", source, backup.restored_revision());
  }
  return text + ")";
}

bool HasForked(const Facts& facts, const Backup& backup) {
  return backup.error().empty() && std::ranges::any_of(facts.backups(), [&](const Backup& other) {
           return other.error().empty() && other.cluster_id() != backup.cluster_id() &&
                  IsSameCluster(other.cluster_id(), backup.cluster_id()) &&
                  (backup.foreign() || !other.foreign());
         });
}

bool IsNewerTimeline(const Facts& facts, const Backup& backup, const Disk& disk) {
  return IsSameCluster(backup.cluster_id(), disk.cluster_id()) && HasForked(facts, backup) &&
         (LastOf(backup).index > LastOf(disk).index || LastOf(backup).term > LastOf(disk).term);
}

const Backup* NewerBackup(const Facts& facts, const Disk& disk) {
  const Backup* newest = nullptr;
  for (const Backup& backup : facts.backups()) {
    if (!IsSameCluster(backup.cluster_id(), disk.cluster_id()) || HasForked(facts, backup))
      continue;
    const Position last = newest == nullptr ? LastOf(disk) : LastOf(*newest);
    // Compare terms too, because a deposed leader's log may be longer but lack committed entries.
    if (LastOf(backup).term > last.term || LastOf(backup).index > last.index) newest = &backup;
  }
  return newest;
}

const Backup* BackupOfSuccessor(const Facts& facts, uint64_t cluster_id) {
  const Backup* newest = nullptr;
  for (const Backup& backup : facts.backups()) {
    if (FindAncestor(backup.ancestors(), cluster_id) == nullptr) continue;
    if (newest == nullptr || backup.log().revision() > newest->log().revision()) newest = &backup;
  }
  return newest;
}

}  // namespace kv::recovery
