// Keys and prefixes are matched byte for byte, but people often type them as glob patterns.
#pragma once

#include <string>
#include <string_view>

namespace kv {

// Returns advice for a key or prefix that contains `*`, and otherwise an empty string.
inline std::string WildcardHint(std::string_view key) {
  const size_t star = key.find('*');
  if (star == key.npos) return "";
  const std::string hint = "`*` is not a wildcard here; remove it";
  return star + 1 == key.size() ? hint : hint + " and the text after it";
}

}  // namespace kv
