// Parses the setting `quotas`: a YAML map from prefixes to their limits (docs/quotas.md).
#pragma once

#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "storage/mvcc/quotas.h"

namespace kv {

// Stores valid quotas that do not overlap, sorted by prefix. An error names the wrong quota.
absl::Status ReadDeclaredQuotas(std::string_view text, std::vector<Quota>& target);

}  // namespace kv
