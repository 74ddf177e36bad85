// Reads settings from the environment and from YAML files, in the same form that arguments.h
// produces for the command line. Values are not parsed yet.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/app/config/flags.h"

namespace kv {

// An unparsed value and where it came from.
struct Setting {
  std::string value;
  std::string origin;  // How errors name the source: "--name", "KVD_NAME" or "kvd.yaml:3: name".
};
// Maps flag names to their values. A deprecated alias is stored under the current name.
using Settings = std::map<std::string, Setting, std::less<>>;

// Returns the warning for a setting that was given twice with different values.
std::string Overridden(const Setting& loser, const Setting& winner);

// Returns "did you mean <prefix><flag>? ", or an empty string if no flag has a similar name.
std::string SuggestFlag(const Flags& flags, std::string_view name, std::string_view prefix);

// Reads the variables that begin with `prefix` and "_". An empty variable counts as not set. Adds
// warnings about variables that look like settings but are not. Other programs share the
// environment, so it fails only for a misspelled KVD_ setting or security setting.
absl::StatusOr<Settings> ReadEnvironment(const Flags& flags, const Variables& environment,
                                         std::string_view prefix,
                                         std::vector<std::string>& warnings);

// Parses the YAML in `text`. `path` is only used in messages. An empty or null value counts as not
// set, if CheckMayBeEmpty allows that. An unknown key is an error, unless etcd has it. With
// `as_etcd` it only causes a warning, unless it is a misspelled security setting.
absl::StatusOr<Settings> ReadConfigFile(const Flags& flags, const std::string& path,
                                        const std::string& text, bool as_etcd,
                                        std::vector<std::string>& warnings);

// Refuses an empty value, as an unset template variable leaves, for a flag of kvd's own that turns
// a protection on. `origin` is as in Setting.
absl::Status CheckMayBeEmpty(const Flag& flag, std::string_view origin);

}  // namespace kv
