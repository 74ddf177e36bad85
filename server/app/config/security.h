// Defines and validates the TLS and authentication flags.
#pragma once

#include "absl/status/status.h"
#include "server/app/config/config.h"
#include "server/app/config/flags.h"

namespace kv {

Flags SecurityFlags(Config& config);

// Rejects TLS and auth settings that contradict each other or the URLs, and warns about risky ones.
// Call after the default URLs are filled in. Reads no files.
absl::Status CheckSecurity(Config& config);

}  // namespace kv
