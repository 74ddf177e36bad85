// Edits a kvd.yaml that an operator may have changed, and keeps its other lines and comments.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"

namespace kv::kvctl {

// Returns "name: value" and a newline, with quotes where YAML needs them.
std::string SettingLine(std::string_view name, const std::string& value);

// Replaces the value of the setting `name`, or removes the setting if `value` is nullopt. A file
// without that setting stays as it is. Fails unless the file is YAML with one setting per line.
absl::StatusOr<std::string> WithSetting(std::string_view file, std::string_view name,
                                        const std::optional<std::string>& value);

}  // namespace kv::kvctl
