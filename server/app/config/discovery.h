// Flags for automatic discovery of members (--join, --kubernetes-…), recovery and shutdown.
#pragma once

#include "absl/status/status.h"
#include "server/app/config/config.h"
#include "server/app/config/flags.h"

namespace kv {

Flags DiscoveryFlags(Config& config);

// Finds this process's --join entry or pod, and derives the name and addresses that the user left
// unset. `config.name` must be empty unless the user set it. If discovery is off, this only rejects
// settings that require discovery.
absl::Status FillDiscovery(const ConfigSources& sources, Config& config);

// Fills `config.node` and `config.stop` from `config.discovery`.
void DeriveDiscovery(Config& config);

}  // namespace kv
