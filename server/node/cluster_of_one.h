// Decides what happens to a cluster of one when the settings name other members: kvd gives it up if
// it has no data, and otherwise refuses to start. server/cluster/README.md has the rule, and
// DataDirectory carries it out. The functions change nothing.
#pragma once

#include "absl/status/statusor.h"
#include "server/node/data_directory.h"

namespace kv {

// Whether this disk has founded its cluster alone, and the settings name other members.
bool IsFoundedAloneButListsOthers(const NodeConfig& config, const cluster::Identity& identity);

// Call it only if IsFoundedAloneButListsOthers. `data` is null if log and state were never created.
// Returns false if the cluster has had other members, or was created under discovery. An error is a
// FinalRefusal that says how to keep or discard the data, or how to correct the settings.
absl::StatusOr<bool> ShouldGiveUpClusterOfOne(const NodeConfig& config,
                                              const cluster::Identity& identity,
                                              const MemberData* data);

}  // namespace kv
