#include "base/quoting.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cstdint>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_replace.h"
#include "base/text.h"

namespace kv {

std::string EscapeForTerminal(std::string_view text) {
  // The control and invisible characters to escape, as inclusive ranges of code points.
  static constexpr std::pair<uint32_t, uint32_t> kHidden[] = {
      {0x00, 0x08},     {0x0B, 0x1F},     {0x7F, 0x9F},     {0x061C, 0x061C}, {0x200B, 0x200B},
      {0x200E, 0x200F}, {0x2028, 0x202E}, {0x2060, 0x2069}, {0xFEFF, 0xFEFF}};
  std::string visible;
  while (!text.empty()) {
    const Rune rune = FirstRune(text);
    const std::string_view bytes = text.substr(0, rune.bytes);
    text.remove_prefix(rune.bytes);
    const auto hides = [&rune](const auto& span) {
      return span.first <= rune.point && rune.point <= span.second;
    };
    if (rune.valid && std::ranges::none_of(kHidden, hides)) {
      visible += bytes;
      continue;
    }
    // Format the digits by hand, because fmt is too slow for large binary values.
    constexpr std::string_view kHex = "0123456789abcdef";
    for (const char c : bytes) {
      visible += {'\\', 'x', kHex[static_cast<uint8_t>(c) >> 4], kHex[c & 15]};
    }
  }
  return visible;
}

std::string ShellQuoted(std::string_view text) {
  const auto is_plain = [](char c) {
    return absl::ascii_isalnum(static_cast<unsigned char>(c)) ||
           std::string_view("/._-:,@+=").find(c) != std::string_view::npos;
  };
  const absl::string_view view(text.data(), text.size());
  // Plain text needs no quotes, unless it begins with "=", which zsh expands.
  if (!text.empty() && text[0] != '=' && std::ranges::all_of(text, is_plain)) {
    return std::string(text);
  }
  // Unprintable characters need the $'...' form, in which the shell interprets backslash escapes.
  if (EscapeForTerminal(text) != text || text.find_first_of("\n\t") != std::string_view::npos) {
    return "$'" + absl::CEscape(view) + "'";
  }
  return "'" + absl::StrReplaceAll(view, {{"'", "'\\''"}}) + "'";
}

std::string ShellQuotedList(const std::vector<std::string>& items) {
  return ShellQuoted(fmt::format("{}", fmt::join(items, ",")));
}

}  // namespace kv
