#include "server/member/cluster/recovery_facts.h"

#include <fmt/format.h>

#include <algorithm>
#include <tuple>

#include "absl/time/time.h"
#include "server/member/cluster/fork.h"
#include "server/member/cluster/slots.h"
#include "storage/mvcc/lineage.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::cluster {
namespace {

// Whether `answer` comes from the process `silent`, which may have been asked at an old address.
bool AnswersFor(const PeerStatus& answer, const ListedMember& silent) {
  const NodeStatus& status = *answer.node_status;
  if (!status.has_holds())
    return status.name() == silent.name && ShareAny(ToVector(status.peer_urls()), silent.peer_urls);
  const std::optional<MemberRecord> record = RecordOf(MembersOf(status), status.member_id());
  return status.name() == silent.name || (record && record->name == silent.name);
}

bool IsSameProcess(const PeerStatus& one, const PeerStatus& other) {
  if (!one.node_status.ok()) {
    return other.node_status.ok() ? AnswersFor(other, one.who) : one.who == other.who;
  }
  return other.node_status.ok() && one.node_status->node_uuid() == other.node_status->node_uuid() &&
         std::ranges::equal(one.node_status->peer_urls(), other.node_status->peer_urls());
}

}  // namespace

RecoveryFacts WithoutDuplicates(const RecoveryFacts& facts) {
  RecoveryFacts unique;
  for (const PeerStatus& process : facts.processes) {
    const auto covers = [&](const PeerStatus& other) { return IsSameProcess(process, other); };
    if (std::ranges::any_of(unique.processes, covers)) continue;
    std::erase_if(unique.processes,
                  [&](const PeerStatus& other) { return IsSameProcess(other, process); });
    unique.processes.push_back(process);
  }
  const auto rank = [](const BackupEnd& end) { return std::tuple(end.last.index, end.last.term); };
  for (const BackupEnd& backup : facts.backups) {
    const auto known = std::ranges::find_if(unique.backups, [&](const BackupEnd& other) {
      return other.url == backup.url && other.cluster_id == backup.cluster_id;
    });
    if (known == unique.backups.end()) {
      unique.backups.push_back(backup);
    } else {
      const bool foreign = known->foreign || backup.foreign;
      if (rank(*known) < rank(backup)) *known = backup;
      known->foreign = foreign;
    }
  }
  return unique;
}

const NodeStatus* NewestDisk(const RecoveryFacts& facts, uint64_t cluster_id) {
  const NodeStatus* newest = nullptr;
  for (const NodeStatus* disk : DisksAmong(facts.processes)) {
    if (disk->cluster_id() != cluster_id) continue;
    if (newest == nullptr || IsNewer(LastOf(*disk), LastOf(*newest))) newest = disk;
    if (LastOf(*disk) == LastOf(*newest) && newest->holds().state_damaged()) newest = disk;
  }
  return newest;
}

std::vector<BackupEnd> RestoreCandidates(const RecoveryFacts& facts) {
  std::vector<BackupEnd> candidates;
  for (const BackupEnd& backup : facts.backups) {
    const bool continued = std::ranges::any_of(facts.backups, [&backup](const BackupEnd& other) {
      return other.error.empty() && other.cluster_id == backup.continued_by;
    });
    if (backup.error.empty() && !continued) candidates.push_back(backup);
  }
  std::ranges::sort(candidates, {}, [](const BackupEnd& backup) {
    return std::tuple(-backup.time_ms, backup.cluster_id);
  });
  return candidates;
}

std::string DescribeBackup(const BackupEnd& backup) {
  const SourceCluster& source = backup.restored_from;
  return fmt::format("cluster {:x} (revision {} at {}{})", backup.cluster_id, backup.revision,
                     absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", absl::FromUnixMillis(backup.time_ms),
                                      absl::UTCTimeZone()),
                     source.revision == 0
                         ? ""
                         : fmt::format(", restored from {} at revision {}",
                                       OriginOf(source.cluster_id), source.revision));
}

bool HasForked(const RecoveryFacts& facts, const BackupEnd& backup) {
  return backup.error.empty() && std::ranges::any_of(facts.backups, [&](const BackupEnd& other) {
           return other.error.empty() && other.cluster_id != backup.cluster_id &&
                  IsSameCluster(other.cluster_id, backup.cluster_id) &&
                  (backup.foreign || !other.foreign);
         });
}

bool IsNewerTimeline(const RecoveryFacts& facts, const BackupEnd& backup, const NodeStatus& disk) {
  return IsSameCluster(backup.cluster_id, disk.cluster_id()) && HasForked(facts, backup) &&
         (backup.last.index > LastOf(disk).index || backup.last.term > LastOf(disk).term);
}

const BackupEnd* NewerBackup(const RecoveryFacts& facts, const NodeStatus& disk) {
  const BackupEnd* newest = nullptr;
  for (const BackupEnd& backup : facts.backups) {
    if (!IsSameCluster(backup.cluster_id, disk.cluster_id()) || HasForked(facts, backup)) continue;
    const Position last = newest == nullptr ? LastOf(disk) : newest->last;
    // Compare terms too, because a deposed leader's log may be longer but lack committed entries.
    if (backup.last.term > last.term || backup.last.index > last.index) newest = &backup;
  }
  return newest;
}

const BackupEnd* BackupOfSuccessor(const RecoveryFacts& facts, uint64_t cluster_id) {
  const BackupEnd* newest = nullptr;
  for (const BackupEnd& backup : facts.backups) {
    if (FindAncestor(backup.ancestors, cluster_id) == nullptr) continue;
    if (newest == nullptr || backup.revision > newest->revision) newest = &backup;
  }
  return newest;
}

}  // namespace kv::cluster
