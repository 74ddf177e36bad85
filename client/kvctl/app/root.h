// Assembles the commands of all groups into one tree.
#pragma once

#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

// The root of the command tree: kvctl itself.
const Command& Root();
// Derives the command tree of etcdctl or etcdutl, depending on ProgramName(), from kvctl's `root`.
Command EtcdRoot(Command root);

std::vector<Command> UtilityCommands();  // completion help options peer-key version

}  // namespace kv::kvctl
