// Reads settings from environment variables.
#pragma once

#include <string>
#include <string_view>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

// Returns `otherwise` if the variable is not set or is empty.
std::string EnvironmentVariable(const char* name, const std::string& otherwise = "");

// Sets flags from the KVCTL_… and ETCDCTL_… variables of this process. See AddEnvironment.
absl::Status AddKvctlVariables(Arguments& arguments,
                               absl::FunctionRef<void(std::string_view)> warn);

}  // namespace kv::kvctl
