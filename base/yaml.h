// The reader for all YAML that people write for kvd and kvctl. It uses all of its input, or refuses
// it.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"

namespace kv {

struct YamlNode {
  enum class Kind { kNull, kScalar, kList, kMap };

  bool IsNull() const { return kind == Kind::kNull; }
  bool IsScalar() const { return kind == Kind::kScalar; }
  bool IsList() const { return kind == Kind::kList; }
  bool IsMap() const { return kind == Kind::kMap; }
  // Returns the map's entry with this key, or nullptr. Takes linear time.
  const YamlNode* Find(std::string_view name) const;

  Kind kind = Kind::kNull;
  int line = 1;     // For an entry of a map, this is the line of its key.
  std::string key;  // Set in the entries of a map.
  // A scalar as it was typed, so 010 and "no" stay text. For a null, it is empty or a word such as
  // "null" or "~".
  std::string text;
  std::vector<YamlNode> items;  // A list's items or a map's entries, in the order of the file.
  // Whether the value is empty only because YAML took what was typed for syntax, as in `a: #fff`,
  // `a: &b`, `a: >5`, or the entry b of `a: {b}`.
  bool is_swallowed = false;
};

// Parses one YAML or JSON document, and expands its aliases and merge keys (<<). Input without any
// content gives a null. Refuses a second document that isn't empty, duplicate keys, custom tags,
// unknown directives, excessive nesting or aliases, and whatever TextOfFile refuses.
//
// Errors are INVALID_ARGUMENT, and begin with "line N: " if they concern one place. They never
// quote a value, which could be a secret.
absl::StatusOr<YamlNode> LoadYaml(std::string_view bytes, size_t bytes_max = size_t{1} << 20);

// Whether the text begins with a space other than ASCII's, such as a no-break space. YAML doesn't
// indent with those, so LoadYaml accepts such a key only in quotes.
bool BeginsWithUnicodeSpace(std::string_view text);

// Returns the node as one line of JSON, in which every scalar is a string.
std::string JsonOf(const YamlNode& node);

}  // namespace kv
