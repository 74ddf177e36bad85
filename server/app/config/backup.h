// The flags for the continuous backup and for a restore from it, and the rules between them.
#pragma once

#include "server/app/config/flags.h"

namespace kv {

Flags BackupFlags(Config& config);

// Refuses settings that contradict each other, and warns about a missing key. It reads no file.
absl::Status CheckBackup(const ConfigSources& sources, Config& config);

}  // namespace kv
