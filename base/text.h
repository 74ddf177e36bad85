// String helpers, and parsers for the user input of kvd and kvctl.
#pragma once

#include <charconv>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"

namespace kv {

// Returns nullopt unless the whole text is a number that fits in the type.
template <typename Number>
std::optional<Number> ParseNumber(std::string_view text, int base = 10) {
  Number number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number, base);
  if (error != std::errc() || end != text.data() + text.size()) return std::nullopt;
  return number;
}

// Accepts the spellings that Go accepts: true, True, TRUE, t, T, 1, and the same for false.
std::optional<bool> ParseBool(std::string_view text);

// The parser for every duration that people write for kvd and kvctl. Accepts Go's syntax, such as
// 1h30m, and days of 24 hours in front, such as 7d or 1d12h. As in Go, the result can be negative,
// and only 0 needs no unit. Returns nullopt if the text is malformed or overflows.
std::optional<absl::Duration> ParseDuration(std::string_view text);

std::string_view Trim(std::string_view text);  // Removes white space at both ends.
// Removes the slashes at the end of a path. The root directory keeps its slash.
std::string_view WithoutTrailingSlashes(std::string_view path);
std::vector<std::string> Split(std::string_view text, char separator);
// Splits at commas, trims each item and drops empty ones.
std::vector<std::string> SplitAtCommas(std::string_view text);

// Returns the range end for all keys with the prefix, or "\0" if the range has no upper bound.
std::string EndOfPrefix(std::string prefix);

// The cost of turning `a` into `b`. An insertion, a deletion or a replacement costs 1, and a swap
// of neighbors costs `swap_cost`.
size_t EditDistance(std::string_view a, std::string_view b, size_t swap_cost = 2);

// One UTF-8 character. Surrogates and over-long encodings are invalid, as in Go.
struct Rune {
  uint32_t point = 0;
  size_t bytes = 1;
  bool valid = false;  // If false, `point` is the first byte of the invalid sequence.
};
Rune FirstRune(std::string_view text);  // `text` must not be empty.
// The length of the longest prefix that is valid UTF-8.
size_t Utf8Bytes(std::string_view text);

// Environment variables, by name.
using Variables = std::map<std::string, std::string, std::less<>>;
Variables ProcessEnvironment();
// Returns a flag's environment variable, such as KVD_DATA_DIR for prefix KVD and flag data-dir.
std::string EnvVariableName(std::string_view prefix, std::string_view flag);

// Removes the line break that editors and `echo` put after a password.
std::string WithoutLineEnd(std::string text);

}  // namespace kv
