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
  uint64_t id = 0;  // The ID of the cluster or of its timeline.
  BackupHead head = {};
};

// Returns a backup in `all` that continues `backup`, or 0. A cluster with several timelines has no
// successor, because a restore can have kept only one of them.
uint64_t FindSuccessor(const ClusterBackup& backup, std::span<const ClusterBackup> all);

// Returns the backups that have no successor.
std::vector<uint64_t> FindCandidates(std::span<const ClusterBackup> all);

// Whether the cluster has recorded that it still had a leader when `other` was already uploading.
bool HasSeen(const ClusterBackup& backup, uint64_t other);

// Whether the cluster may have run with this Relations::restore_setting. Because 0.3.0 didn't
// record the setting, any restored 0.3.0 cluster counts unless it has a successor.
bool MayHaveUsedSetting(const ClusterBackup& backup, std::span<const ClusterBackup> all,
                        uint64_t restore_setting);

}  // namespace kv::backup
