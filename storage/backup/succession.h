// Decides which of the clusters that share a backup URL is the successor of which. Pure functions.
//
// Cluster B continues cluster A if B was restored from A, has every write that A uploaded, and
// started only after A had stopped. kvd may choose a backup automatically only if exactly one
// cluster has no successor. README.md explains how these conditions are checked.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "storage/backup/format.h"

namespace kv::backup {

struct ClusterBackup {
  uint64_t id = 0;  // The cluster ID, or a timeline ID if the cluster's history has forked.
  BackupHead head = {};
};

// Returns the ID of a backup in `all` that continues `backup`, or 0. A cluster whose history has
// forked has one backup per branch (timeline). It has no successor, because a restore keeps only
// one branch.
uint64_t FindSuccessor(const ClusterBackup& backup, std::span<const ClusterBackup> all);

// Returns the backups that have no successor.
std::vector<uint64_t> FindCandidates(std::span<const ClusterBackup> all);

// Whether the cluster of `backup` still had a leader when the backup of cluster `other` already
// existed, which shows that the two ran at the same time.
bool HasSeen(const ClusterBackup& backup, uint64_t other);

// Whether the cluster may have run with the --restore-from value whose hash is `restore_setting`.
// If the head has no Relations, the answer is true if the cluster was restored and has no
// successor.
bool MayHaveUsedSetting(const ClusterBackup& backup, std::span<const ClusterBackup> all,
                        uint64_t restore_setting);

}  // namespace kv::backup
