// Makes a backup the source of a restore (storage/snapshot/restore.h).
#pragma once

#include <string>

#include "server/ops/backup/replay.h"
#include "storage/snapshot/restore.h"

namespace kv::backup {

// Returns an extractor that reads a state from a backup as if it were a snapshot file. `planner`
// must outlive it. The extractor chooses ReplayOptions::directory. SnapshotInfo::sha256 identifies
// the state, so members that have restored the same state can create a cluster together.
SnapshotExtractor ReadRepository(Planner& planner, ReplayOptions options);

// Raises RestoreOptions::above to the highest revision of all clusters in the store. It needs no
// key. If it cannot read a cluster, it goes on with the rest, and names that cluster in its error.
absl::Status BeginAboveClusters(ObjectStore& store, RestoreOptions& options);

// Like `read`, but refuses a source whose machine version this release does not support.
SnapshotExtractor WithVersionCheck(SnapshotExtractor read, uint32_t newest = kMaxClusterVersion);

// Describes the plan for operators: "cluster 1f2e up to revision 9 (…), from the base at …".
std::string DescribePlan(const Repository& repository, const Plan& plan);

}  // namespace kv::backup
