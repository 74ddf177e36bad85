// The flags for TLS and for users, and the rules between them.
#pragma once

#include "absl/status/status.h"
#include "server/app/config/config.h"
#include "server/app/config/flags.h"

namespace kv {

Flags SecurityFlags(Config& config);

// Refuses TLS and auth settings that contradict each other or the URLs, and warns about risky ones.
// Call it after the default URLs are filled in. It reads no file.
absl::Status CheckSecurity(Config& config);

}  // namespace kv
