#include "base/text.h"

#include <fmt/format.h>
#include <unistd.h>
#include <utf8proc.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"

namespace kv {

std::optional<bool> ParseBool(std::string_view text) {
  for (const std::string_view word : {"true", "True", "TRUE", "t", "T", "1"}) {
    if (text == word) return true;
  }
  for (const std::string_view word : {"false", "False", "FALSE", "f", "F", "0"}) {
    if (text == word) return false;
  }
  return std::nullopt;
}

std::optional<absl::Duration> ParseDuration(std::string_view text) {
  // Replace the micro sign and the Greek letter mu by "u". Go accepts both; Abseil does not.
  auto ascii = absl::StrReplaceAll(std::string(text), {{"\u00b5", "u"}, {"\u03bc", "u"}});
  // Abseil has no days, so read them as hours, and add the other 23 hours of each day.
  absl::Duration days_as_hours;
  const size_t unit = ascii.find_first_not_of("+-.0123456789");
  if (unit != ascii.npos && ascii[unit] == 'd') {
    ascii[unit] = 'h';
    if (!absl::ParseDuration(ascii.substr(0, unit + 1), &days_as_hours)) return std::nullopt;
  }
  absl::Duration duration;
  if (!absl::ParseDuration(ascii, &duration)) return std::nullopt;
  duration += 23 * days_as_hours;
  if (absl::AbsDuration(duration) == absl::InfiniteDuration()) return std::nullopt;
  return duration;
}

std::string_view Trim(std::string_view text) {
  const absl::string_view trimmed = absl::StripAsciiWhitespace({text.data(), text.size()});
  return {trimmed.data(), trimmed.size()};
}

std::string_view WithoutTrailingSlashes(std::string_view path) {
  while (path.size() > 1 && path.ends_with('/')) path.remove_suffix(1);
  return path;
}

std::vector<std::string> Split(std::string_view text, char separator) {
  return absl::StrSplit(std::string(text), separator);
}

std::vector<std::string> SplitAtCommas(std::string_view text) {
  std::vector<std::string> items;
  for (const std::string& part : Split(text, ',')) {
    if (!Trim(part).empty()) items.emplace_back(Trim(part));
  }
  return items;
}

std::string EndOfPrefix(std::string prefix) {
  while (!prefix.empty() && static_cast<unsigned char>(prefix.back()) == 0xff) prefix.pop_back();
  if (prefix.empty()) return {'\0'};
  prefix.back() = static_cast<char>(static_cast<unsigned char>(prefix.back()) + 1);
  return prefix;
}

size_t EditDistance(std::string_view a, std::string_view b, size_t swap_cost) {
  // distance[i][j] is the cost of turning the first i bytes of `a` into the first j bytes of `b`.
  std::vector<std::vector<size_t>> distance(a.size() + 1, std::vector<size_t>(b.size() + 1));
  for (size_t i = 0; i <= a.size(); ++i) {
    for (size_t j = 0; j <= b.size(); ++j) {
      size_t& here = distance[i][j];
      here = std::max(i, j);
      if (i == 0 || j == 0) continue;
      here = std::min({distance[i - 1][j] + 1, distance[i][j - 1] + 1,
                       distance[i - 1][j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1)});
      if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1]) {
        here = std::min(here, distance[i - 2][j - 2] + swap_cost);
      }
    }
  }
  return distance[a.size()][b.size()];
}

Rune FirstRune(std::string_view text) {
  const auto* data = reinterpret_cast<const uint8_t*>(text.data());
  int32_t point = data[0];
  const auto bytes = point < 0x80 ? 1 : utf8proc_iterate(data, std::ssize(text), &point);
  if (bytes < 0) return {.point = data[0], .bytes = 1, .valid = false};
  return {
      .point = static_cast<uint32_t>(point), .bytes = static_cast<size_t>(bytes), .valid = true};
}

size_t Utf8Bytes(std::string_view text) {
  size_t bytes = 0;
  while (bytes < text.size()) {
    const Rune rune = FirstRune(text.substr(bytes));
    if (!rune.valid) break;
    bytes += rune.bytes;
  }
  return bytes;
}

Variables ProcessEnvironment() {
  Variables variables;
  for (char** entry = environ; *entry != nullptr; ++entry) {
    const std::string_view text = *entry;
    const size_t equals = text.find('=');
    if (equals != text.npos) variables.emplace(text.substr(0, equals), text.substr(equals + 1));
  }
  return variables;
}

std::string EnvVariableName(std::string_view prefix, std::string_view flag) {
  std::string name = absl::AsciiStrToUpper(fmt::format("{}_{}", prefix, flag));
  std::ranges::replace(name, '-', '_');
  return name;
}

std::string WithoutLineEnd(std::string text) {
  text.erase(text.find_last_not_of("\r\n") + 1);
  return text;
}

}  // namespace kv
