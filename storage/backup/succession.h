// Decides which of the clusters under one backup URL continues which. Pure.
//
// A cluster continues another if it was restored from it, has all the writes that the other has
// uploaded, and began only after the other had stopped. The backups form one unbroken history if
// exactly one of them has no successor, and only then may kvd choose a backup without an operator.
// README.md explains the evidence.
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

// Whether the cluster has run with this Relations::restore_setting. 0.3.0 recorded no settings, so
// any restored cluster of that release counts, unless it has a successor.
bool MayHaveUsedSetting(const ClusterBackup& backup, std::span<const ClusterBackup> all,
                        uint64_t restore_setting);

}  // namespace kv::backup
