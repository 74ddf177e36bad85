// The readable format of `kvctl import --tree` and `kvctl export --tree`: a YAML or JSON mapping
// whose nested names, joined by slashes, are the keys below a prefix.
#pragma once

#include <cstddef>
#include <functional>
#include <map>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"

namespace kv::kvctl {

inline constexpr size_t kConfigTreeBytesMax = 32 << 20;  // The size of a file.

struct ConfigValue {
  std::string text;
  int line = 0;  // Set by ParseConfigTree.
};
using ConfigTree = std::map<std::string, ConfigValue, std::less<>>;  // The keys include the prefix.

// Fails with InvalidArgument unless the prefix ends in a slash.
absl::Status CheckTreePrefix(std::string_view prefix);

// Every scalar becomes a value exactly as it was typed. Errors name the line, but not the file.
absl::StatusOr<ConfigTree> ParseConfigTree(std::string_view bytes, const std::string& prefix);

// Returns text for which ParseConfigTree returns `tree` again, or an error that names a key that
// the format can't represent. All keys must begin with `prefix`.
absl::StatusOr<std::string> FormatConfigTree(const ConfigTree& tree, const std::string& prefix,
                                             bool as_json);

}  // namespace kv::kvctl
