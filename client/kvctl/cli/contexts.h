// Contexts: named values of the global flags for one cluster, in ~/.config/kvd/config.yaml.
//
//     current-context: prod
//     contexts:
//       prod:
//         endpoints: https://db1:2379,https://db2:2379
//         user: root
//         password-command: pass show kvd/prod
//
// The file holds no secret, only the names of files and commands. The messages of errors are for
// the user.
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
  // Reads the file. If there is none, there are no contexts.
  static absl::StatusOr<Contexts> Load();
  absl::Status Save() const;  // Replaces the file atomically. Its comments are lost.
  static std::string Path();  // Empty if the user has no home directory.

  absl::Status RequireKnown(const std::string& name) const;

  std::map<std::string, Context> by_name;
  std::string current;   // Empty if there is no current context.
  bool foreign = false;  // Whether somebody besides this user and root can write the file.
};

// The flags on the command line as a context, with absolute paths. An empty value stays empty.
// Refuses secrets.
absl::StatusOr<Context> ContextFrom(const Arguments& arguments);

// Whether a global flag says where a cluster is, how to verify it, or how to log in there.
bool IsConnectionFlag(std::string_view name);

struct NamedContext {
  std::string name;  // Empty if no context applies.
  Context settings;
  bool foreign = false;  // See Contexts::foreign.
};

// Returns the context that --context names, or else the current one. Fails if the context conflicts
// with environment variables that do not override it.
//
// `arguments` must already include the KVCTL_… variables. The function resets those that are for
// another cluster than --context, and adds the ETCDCTL_… connection variables if they apply.
//
// A context is not used for endpoints that it does not list, because they would get its password.
// The exception is a command line with both --context and --endpoints.
absl::StatusOr<NamedContext> ChooseCluster(const Variables& environment, Arguments& arguments);

// Copies the settings of `context` into `arguments`, except for flags that are already set.
void ApplyContext(const Context& context, Arguments& arguments);

}  // namespace kv::kvctl
