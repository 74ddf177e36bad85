// The flags that all commands accept.
#pragma once

#include <string_view>
#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

const std::vector<Flag>& GlobalFlags();
const Flag& GlobalFlag(std::string_view name);  // The flag must exist.
// The --dest-… flags, which Session::ConnectWithDestFlags reads.
const std::vector<Flag>& DestinationFlags();

}  // namespace kv::kvctl
