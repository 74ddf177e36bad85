// A context is a named set of global flag values for one cluster, in ~/.config/kvd/config.yaml:
//
//     current-context: prod
//     contexts:
//       prod:
//         endpoints: https://db1:2379,https://db2:2379
//         user: root
//         password-command: pass show kvd/prod
//
// The file never contains secrets, only the files and commands that provide them. Error messages
// are suitable for showing to the user.
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

using Context = std::map<std::string, std::string>;  // Maps flag names to values.

class Contexts {
 public:
  // Reads the contexts file. A missing file is treated as empty.
  static absl::StatusOr<Contexts> Load();
  absl::Status Save() const;  // Replaces the file atomically. Its comments are lost.
  static std::string Path();  // Empty if the user has no home directory.

  absl::Status RequireKnown(const std::string& name) const;

  std::map<std::string, Context> by_name;
  std::string current;   // Empty if there is no current context.
  bool foreign = false;  // True if anyone but the current user or root can write the file.
};

// Builds a context from the command-line flags, making non-empty paths absolute. Fails if the flags
// include a secret.
absl::StatusOr<Context> ContextFrom(const Arguments& arguments);

// Whether a global flag configures a cluster's address, TLS or authentication.
bool IsConnectionFlag(std::string_view name);

struct NamedContext {
  std::string name;  // Empty if no context applies.
  Context settings;
  bool foreign = false;  // See Contexts::foreign.
};

// Returns the context that --context names, or else the current one. Fails if environment variables
// contradict the context and neither takes precedence.
//
// Also updates `arguments`, which must already include the KVCTL_… variables: it drops those that
// are for a different cluster than --context, and adds the ETCDCTL_… connection variables if they
// apply.
//
// To avoid leaking its password, a context applies only to the endpoints that it lists. The user
// can override this by putting both --context and --endpoints on the command line.
absl::StatusOr<NamedContext> ChooseCluster(const Variables& environment, Arguments& arguments);

// Copies the settings of `context` into `arguments`, except for flags that are already set.
void ApplyContext(const Context& context, Arguments& arguments);

}  // namespace kv::kvctl
