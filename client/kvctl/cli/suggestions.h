// Makes the kvctl commands that a message suggests safe to paste, by adding the flags that select
// the cluster and the user. Many suggestions come from the server, which doesn't know those flags.
// All functions are thread-safe.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

using ClusterFlags = std::vector<std::string>;  // Shell words such as "--endpoints=db1:2379".

// Returns the flags that repeat the connection settings in `arguments`, to which `context` has not
// been applied yet. They never contain a token or a password, so --password-command is included
// only if its output, `password`, is known and isn't part of the command.
ClusterFlags ClusterFlagsOf(const Arguments& arguments, const std::string& context,
                            const std::string& password = "");

// The flags of the cluster that this process is working on.
ClusterFlags CurrentClusterFlags();
void SetCurrentClusterFlags(ClusterFlags flags);

// Appends `flags` to each command in `text` that connects to a cluster. A command begins with
// "kvctl " and is either enclosed in backticks or double quotes, or on a line of its own. One that
// begins with "kvctl --endpoints " keeps those endpoints, and gets only the other flags.
std::string WithClusterFlags(std::string_view text,
                             const ClusterFlags& flags = CurrentClusterFlags());

}  // namespace kv::kvctl
