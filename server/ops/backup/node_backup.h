// Connects a node to its backups, both as a restore source and as a background upload task.
#pragma once

#include "server/member/node.h"
#include "server/ops/backup/options.h"

namespace kv::backup {

// Enables restores from snapshot files and backups. If Options::now is set, commands get
// timestamps, and if Options::store is set, the node uploads a continuous backup. Call once.
void AddToNode(Options options, NodeConfig& config);

}  // namespace kv::backup
