// The parser for every size that people write for kvd and kvctl, such as 512Mi or 2GB.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace kv {

// Parses a decimal number with an optional unit (k or K, M, G, T for powers of 1000; Ki, Mi, Gi, Ti
// for powers of 1024) and an optional B. A number with a unit may have a fraction, as in 1.5Gi, and
// is then rounded up to whole bytes. Returns nullopt for a malformed, negative or too large size.
std::optional<int64_t> ParseBytes(std::string_view text);

}  // namespace kv
