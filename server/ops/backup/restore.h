// Adapts a continuous backup for use as a restore source (storage/snapshot/restore.h).
#pragma once

#include <string>

#include "server/ops/backup/replay.h"
#include "storage/snapshot/restore.h"

namespace kv::backup {

// Returns an extractor that reads a state from a backup as if it were a snapshot file. `planner`
// must outlive it. The extractor chooses ReplayOptions::directory. SnapshotInfo::sha256 identifies
// the state, so members that have restored the same state can create a cluster together.
SnapshotExtractor ReadRepository(Planner& planner, ReplayOptions options);

// Raises RestoreOptions::above to the highest revision of any cluster in the store. Needs no key.
// If a cluster is unreadable, processes the others and then returns an error that names it.
absl::Status BeginAboveClusters(ObjectStore& store, RestoreOptions& options);

// Wraps `read` to reject a source whose cluster version this release doesn't support.
SnapshotExtractor WithVersionCheck(SnapshotExtractor read, uint32_t newest = kMaxClusterVersion);

// Describes the plan for operators: "cluster 1f2e up to revision 9 (…), from the base at …".
std::string DescribePlan(const Repository& repository, const Plan& plan);

}  // namespace kv::backup
