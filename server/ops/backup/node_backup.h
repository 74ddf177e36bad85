// Connects a node to its backups: as the source of a restore, and as a background task that
// uploads.
#pragma once

#include "server/member/node.h"
#include "server/ops/backup/options.h"

namespace kv::backup {

// Lets the node of `config` restore snapshot files and backups. With Options::now, its commands get
// timestamps, and with Options::store it also uploads the continuous backup. Call it once.
void AddToNode(Options options, NodeConfig& config);

}  // namespace kv::backup
