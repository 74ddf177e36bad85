// Readers of backups for a restore (storage/snapshot/restore.h).
#pragma once

#include <string>

#include "server/backup/replay.h"
#include "storage/snapshot/restore.h"

namespace kv::backup {

// Reads a state from an archive in the same way as a backup file.
// `planner` must outlive the result. The reader chooses ReplayOptions::directory.
// SnapshotInfo::sha256 identifies the state, so members that have restored the same one can create
// a cluster together.
SnapshotExtractor ReadRepository(Planner& planner, ReplayOptions options);

// Raises RestoreOptions::above to the highest revision of all clusters in the store. It needs no
// key. If it cannot read a cluster, it still counts the others, and returns an error that names it.
absl::Status BeginAboveClusters(ObjectStore& store, RestoreOptions& order);

// Like `read`, but refuses a backup whose machine version this release does not support.
SnapshotExtractor WithVersionCheck(SnapshotExtractor read, uint32_t newest = kMachineVersion);

// For operators: "cluster 1f2e up to revision 9 (…): the base at …".
std::string DescribePlan(const Repository& repository, const Plan& plan);

}  // namespace kv::backup
