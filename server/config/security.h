// The flags for TLS and for users, and the rules between them.
#pragma once

#include "absl/status/status.h"
#include "server/config/config.h"
#include "server/config/flags.h"

namespace kv {

Flags SecurityFlags(Config& config);

// Refuses settings that contradict each other or the URLs, and adds warnings about doubtful ones.
// Call it when the URLs have their defaults. It reads no file.
absl::Status CheckSecurity(Config& config);

}  // namespace kv
