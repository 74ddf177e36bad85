// Flags for automatic discovery of members (--join, --kubernetes-…), recovery and shutdown.
#pragma once

#include "absl/status/status.h"
#include "server/app/config/config.h"
#include "server/app/config/flags.h"

namespace kv {

Flags DiscoveryFlags(Config& config);

// Finds the discovery slot of this process, and derives the name and addresses that the user did
// not set. `config.name` must be empty if it was not set. Without discovery, it only refuses
// settings that need discovery.
absl::Status FillDiscovery(const ConfigSources& sources, Config& config);

// Fills `config.node` and `config.stop` from `config.discovery`.
void DeriveDiscovery(Config& config);

}  // namespace kv
