// The syntax of sizes that users give to kvd and to kvctl.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/text.h"

namespace kv {

// Reads a whole number of bytes with an optional unit: k, M, G or T for powers of 1000, and Ki, Mi,
// Gi or Ti for powers of 1024. A B may follow. Returns nothing if it is negative or does not fit.
inline std::optional<int64_t> ParseBytes(std::string_view text) {
  if (text.ends_with('B')) text.remove_suffix(1);
  const size_t digits = std::min(text.find_first_not_of("0123456789"), text.size());
  std::optional<int64_t> bytes = ParseNumber<int64_t>(text.substr(0, digits));
  const std::string_view unit = Trim(text.substr(digits));
  if (!bytes || unit.empty()) return bytes;
  const bool binary = unit.substr(1) == "i";
  if (unit.size() > 1 && !binary) return std::nullopt;
  for (const char letter : {'K', 'M', 'G', 'T'}) {
    if (__builtin_mul_overflow(*bytes, binary ? 1024 : 1000, &*bytes)) break;
    if (unit[0] == letter || unit[0] == 'k') return bytes;
  }
  return std::nullopt;
}

}  // namespace kv
