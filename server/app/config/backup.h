// Defines and validates the flags for continuous backup and restore.
#pragma once

#include "server/app/config/flags.h"

namespace kv {

Flags BackupFlags(Config& config);

// Rejects contradictory settings and warns about a missing encryption key. Reads no files.
absl::Status CheckBackup(const ConfigSources& sources, Config& config);

}  // namespace kv
