// Parses the sizes in kvd and kvctl flags, such as 512Mi or 2GB.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/text.h"

namespace kv {

// Parses an integer with an optional unit (k, M, G, T for powers of 1000; Ki, Mi, Gi, Ti for powers
// of 1024) and an optional B. Returns nullopt if the text is malformed, negative or too large.
inline std::optional<int64_t> ParseBytes(std::string_view text) {
  if (text.ends_with('B')) text.remove_suffix(1);
  const size_t digits = std::min(text.find_first_not_of("0123456789"), text.size());
  std::optional<int64_t> bytes = ParseNumber<int64_t>(text.substr(0, digits));
  const std::string_view unit = Trim(text.substr(digits));
  if (!bytes || unit.empty()) return bytes;
  const bool binary = unit.substr(1) == "i";
  if (unit.size() > 1 && !binary) return std::nullopt;
  // Multiply once for each unit up to the requested one. 'k' is accepted as well as 'K'.
  for (const char letter : {'K', 'M', 'G', 'T'}) {
    if (__builtin_mul_overflow(*bytes, binary ? 1024 : 1000, &*bytes)) break;
    if (unit[0] == letter || unit[0] == 'k') return bytes;
  }
  return std::nullopt;
}

}  // namespace kv
