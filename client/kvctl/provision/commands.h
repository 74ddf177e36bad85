// The commands that create the certificates, secrets and settings of a cluster's hosts.
#pragma once

#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

std::vector<Command> InitCommands();  // init retire cert

}  // namespace kv::kvctl
