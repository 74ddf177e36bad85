// The error for an operator who starts kvd on the data directory of etcd.
#pragma once

#include <string>

#include "server/node/context.h"

namespace kv {

// The commands that move the data of this directory to a cluster of kvd with these settings.
// Several lines; each command stands alone on an indented line, and can be pasted into a shell.
std::string HowToMoveFromEtcd(const NodeConfig& config);

}  // namespace kv
