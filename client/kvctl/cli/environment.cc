#include "client/kvctl/cli/environment.h"

#include <cstdlib>
#include <vector>

#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/global_flags.h"

namespace kv::kvctl {

std::string EnvironmentVariable(const char* name, const std::string& otherwise) {
  const char* value = std::getenv(name);
  return value == nullptr || *value == 0 ? otherwise : value;
}

absl::Status AddKvctlVariables(Arguments& arguments,
                               absl::FunctionRef<void(std::string_view)> warn) {
  std::vector<std::string> warnings;
  Variables environment = ProcessEnvironment();
  // Scripts often set this variable, so ignore it instead of warning that it is unrecognized.
  environment.erase("ETCDCTL_API");
  for (const Flag& flag : GlobalFlags()) {
    // Ignore the ETCDCTL_ variables for --context and --yes, since etcdctl has no such flags. When
    // running as kvctl, also ignore those for connection flags: ChooseCluster applies them later.
    if ((IsConnectionFlag(flag.name) && !Quirks().etcd_variables) || flag.name == "context" ||
        flag.name == "yes") {
      environment.erase(EnvVariableName("ETCDCTL", flag.name));
    }
  }
  absl::Status status;
  // KVCTL_ variables are applied last, so they override ETCDCTL_ variables.
  for (const std::string_view prefix : {"ETCDCTL", "KVCTL"}) {
    if (prefix == "KVCTL" && Quirks().etcd_variables) break;
    status.Update(
        AddEnvironment(*arguments.root, GlobalFlags(), environment, prefix, arguments, warnings));
  }
  for (const std::string& warning : warnings) warn(warning);
  return status;
}

}  // namespace kv::kvctl
