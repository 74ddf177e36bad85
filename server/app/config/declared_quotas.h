// Parses the setting `quotas`: a YAML map from prefixes to their limits
// (docs/reference/limits.md#quotas).
#pragma once

#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "storage/mvcc/quotas.h"

namespace kv {

// Stores the quotas in `target`, sorted by prefix. Fails, naming the quota, if one is invalid or
// overlaps another.
absl::Status ReadDeclaredQuotas(std::string_view text, std::vector<Quota>& target);

}  // namespace kv
