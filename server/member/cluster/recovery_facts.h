// RecoveryFacts say where the data of a cluster is: on the disks of processes, and in the
// continuous backup. The plan (recovery_plan.h) and --force-new-cluster (force.h) both compare
// these sources with the functions here, so they agree. Pure.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "storage/mvcc/restore_record.h"

namespace kv::cluster {

// The newest state that the continuous backup of one cluster can restore.
struct BackupEnd {
  std::string url;
  std::string key_file{};   // Empty if the backup is not encrypted.
  uint64_t cluster_id = 0;  // 0 if the store could not be listed.
  std::string error{};      // If this is set, the fields below are unknown.
  Position last{};          // The last entry. Its term is 0 if it is unknown.
  int64_t revision = 0;
  int64_t time_ms = 0;
  bool complete = false;  // If objects are missing, a restore must name the revision.
  Ancestors ancestors{};
  bool foreign = false;  // This backup timeline diverges from the log of the member that read it.
  bool absent = false;   // The store answers, and has no backup. `error` says so.
  // The next three fields come from the backup's `head` object, so they may be set despite `error`.
  uint64_t continued_by = 0;          // See backup::FindSuccessor.
  SourceCluster restored_from{};      // The revision is 0 if the cluster has recorded no restore.
  bool used_restore_setting = false;  // It may have run with this process's --restore-from.
  friend bool operator==(const BackupEnd&, const BackupEnd&) = default;
};

struct RecoveryFacts {
  std::vector<PeerStatus> processes;
  std::vector<BackupEnd> backups{};
};

// Keeps one entry per process and per backup, in order. A response is preferred to an error.
RecoveryFacts WithoutDuplicates(const RecoveryFacts& facts);

// The readable backups that no other readable one continues, the most recently written first. kvd
// may choose a backup by itself only if there is exactly one.
std::vector<BackupEnd> RestoreCandidates(const RecoveryFacts& facts);
// Example: "cluster 1f2e (revision 9 at 2026-01-31T12:00:00Z)", with its source if that is known.
std::string DescribeBackup(const BackupEnd& backup);

// Whether the cluster's backup has several timelines, and `backup` may not match the disks.
bool HasForked(const RecoveryFacts& facts, const BackupEnd& backup);
// Whether `backup` is a forked timeline of the disk's cluster, and reaches beyond the disk's log.
bool IsNewerTimeline(const RecoveryFacts& facts, const BackupEnd& backup, const NodeStatus& disk);

// The disk of this cluster that has the newest log, or null.
const NodeStatus* NewestDisk(const RecoveryFacts& facts, uint64_t cluster_id);

// The backup of the disk's cluster, if it has a committed entry that the disk's whole log lacks.
// Otherwise null. `disk.holds` must be set.
const BackupEnd* NewerBackup(const RecoveryFacts& facts, const NodeStatus& disk);

// The newest backup of a cluster that has replaced `cluster_id` by a forced recovery, or null.
const BackupEnd* BackupOfSuccessor(const RecoveryFacts& facts, uint64_t cluster_id);

}  // namespace kv::cluster
