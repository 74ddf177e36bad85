// Explains how to migrate an etcd data directory that kvd cannot convert automatically.
#pragma once

#include <string>

#include "server/member/start_plan.h"

namespace kv {

// Returns a multi-line message with `reason` (from ReadPendingMembers) and the commands that
// migrate --data-dir. Each command is on its own indented line, ready to paste into a shell.
std::string EtcdMigrationInstructions(const StartOptions& config, const absl::Status& reason);

}  // namespace kv
