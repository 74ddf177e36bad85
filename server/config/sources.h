// Reads settings from command-line arguments, the environment and YAML files, all into the same
// form. Values stay unparsed text.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/config/flags.h"

namespace kv {

// The text of a value, and where it was given.
struct Setting {
  std::string value;
  std::string origin;  // The name in errors: "--name", "KVD_NAME" or "kvd.yaml:3: name".
};
// The key is the current name of the flag.
using Settings = std::map<std::string, Setting, std::less<>>;

// The warning about a setting that is given twice, with different values.
std::string Overridden(const Setting& loser, const Setting& winner);

struct Arguments {
  Settings settings;
  bool help = false;
  bool version = false;
  bool dry_run = false;
};

// Reads --flag=value, --flag value, and both with one dash, as programs in Go do. The last one
// counts if a flag is repeated.
absl::StatusOr<Arguments> ReadArguments(const Flags& flags,
                                        const std::vector<std::string>& arguments);

// Reads the variables that begin with `prefix` and "_". An empty variable counts as not set. Adds
// warnings about variables that look like settings but are not. Fails for a misspelled security
// setting.
absl::StatusOr<Settings> ReadEnvironment(const Flags& flags, const Variables& environment,
                                         std::string_view prefix,
                                         std::vector<std::string>& warnings);

// `text` is the content of the file. `path` is used in messages only. An empty value counts as not
// set, so that the sample file of etcd works. Unknown and repeated keys, which etcd accepts, become
// warnings. A misspelled security setting is an error.
absl::StatusOr<Settings> ReadConfigFile(const Flags& flags, const std::string& path,
                                        const std::string& text,
                                        std::vector<std::string>& warnings);

}  // namespace kv
