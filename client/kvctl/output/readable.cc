#include "client/kvctl/output/readable.h"

#include <fmt/format.h>

#include <algorithm>
#include <cstdint>
#include <span>

#include "absl/strings/ascii.h"
#include "base/quoting.h"
#include "base/text.h"
#include "client/kvctl/output/go_text.h"
#include "proto/value_text.h"

namespace kv::kvctl {
namespace {

constexpr size_t kInlineBytesMax = 60;
constexpr size_t kLineBytesMax = 120;
constexpr size_t kKeptAroundChange = 24;      // The bytes of context in a shortened line.
constexpr size_t kComparisonsMax = 16 << 20;  // Limits the table in AlignMiddle to 32 MiB.

std::string HexDump(std::string_view bytes) {
  constexpr size_t kRowBytes = 16;
  std::string dump;
  for (size_t offset = 0; offset < bytes.size(); offset += kRowBytes) {
    std::string digits;
    std::string letters;
    for (const char byte : bytes.substr(offset, kRowBytes)) {
      digits += fmt::format("{:02x} ", static_cast<uint8_t>(byte));
      letters += absl::ascii_isprint(static_cast<unsigned char>(byte)) ? byte : '.';
    }
    dump += fmt::format("{}{:06x}  {:48} {}", offset == 0 ? "" : "\n", offset, digits, letters);
  }
  return dump;
}

struct DiffLine {
  char sign;  // '-', '+' or ' '.
  std::string_view text;
};
using TextLines = std::span<const std::string>;

// Appends a diff of `a` and `b` to `lines`, based on their longest common subsequence. Marks all
// lines as changed if that would take more than kComparisonsMax comparisons.
void AlignMiddle(TextLines a, TextLines b, std::vector<DiffLine>& lines) {
  size_t i = 0;
  size_t j = 0;
  if (a.size() * b.size() <= kComparisonsMax) {
    // common(x, y) is the length of the longest common subsequence of a[x..] and b[y..].
    std::vector<uint16_t> table((a.size() + 1) * (b.size() + 1));
    const auto common = [&](size_t x, size_t y) -> uint16_t& {
      return table[x * (b.size() + 1) + y];
    };
    for (size_t x = a.size(); x-- > 0;) {
      for (size_t y = b.size(); y-- > 0;) {
        common(x, y) = a[x] == b[y] ? static_cast<uint16_t>(common(x + 1, y + 1) + 1)
                                    : std::max(common(x + 1, y), common(x, y + 1));
      }
    }
    while (i < a.size() && j < b.size()) {
      if (a[i] == b[j]) {
        lines.push_back({' ', a[i++]});
        ++j;
      } else if (common(i + 1, j) >= common(i, j + 1)) {
        lines.push_back({'-', a[i++]});
      } else {
        lines.push_back({'+', b[j++]});
      }
    }
  }
  while (i < a.size()) lines.push_back({'-', a[i++]});
  while (j < b.size()) lines.push_back({'+', b[j++]});
}

template <typename Sequence>
size_t CommonPrefixLength(const Sequence& a, const Sequence& b) {
  return static_cast<size_t>(std::mismatch(a.begin(), a.end(), b.begin(), b.end()).first -
                             a.begin());
}

// Returns the length of the common suffix, limited so that it doesn't overlap the common prefix.
template <typename Sequence>
size_t CommonSuffixLength(const Sequence& a, const Sequence& b) {
  const auto same = std::mismatch(a.rbegin(), a.rend(), b.rbegin(), b.rend()).first - a.rbegin();
  return std::min(static_cast<size_t>(same),
                  std::min(a.size(), b.size()) - CommonPrefixLength(a, b));
}

std::vector<DiffLine> AlignLines(TextLines a, TextLines b) {
  const size_t head = CommonPrefixLength(a, b);
  const size_t tail = CommonSuffixLength(a, b);
  std::vector<DiffLine> lines;
  for (const std::string& line : a.first(head)) lines.push_back({' ', line});
  AlignMiddle(a.subspan(head, a.size() - head - tail), b.subspan(head, b.size() - head - tail),
              lines);
  for (const std::string& line : a.last(tail)) lines.push_back({' ', line});
  return lines;
}

// Returns the indentation of `line`. A YAML list item counts as one column deeper, so that it nests
// under its key even though the dash is in the same column as the key.
size_t IndentOf(std::string_view line) {
  const size_t spaces = std::min(line.find_first_not_of(' '), line.size());
  return spaces + (line.substr(spaces).starts_with("- ") ? 1 : 0);
}

// Selects the changed lines, their neighbors, and the lines that enclose them by indentation.
std::vector<bool> LinesToShow(const std::vector<DiffLine>& lines) {
  std::vector<bool> shown(lines.size());
  // Scanning upward, the next line that is indented less than this encloses a changed line.
  size_t indent = 0;
  for (size_t i = lines.size(); i-- > 0;) {
    const auto changed = [&lines](size_t at) { return at < lines.size() && lines[at].sign != ' '; };
    const size_t line_indent = IndentOf(lines[i].text);
    shown[i] = changed(i - 1) || changed(i) || changed(i + 1) || line_indent < indent;
    if (changed(i) || line_indent < indent) indent = line_indent;
  }
  return shown;
}

// Returns line[begin, end), widened to whole UTF-8 characters, with "..." where it is cut.
std::string Excerpt(std::string_view line, size_t begin, size_t end) {
  const auto within_character = [line](size_t at) {
    return at < line.size() && (line[at] & 0xC0) == 0x80;
  };
  while (begin > 0 && within_character(begin)) --begin;
  while (within_character(end)) ++end;
  return fmt::format("{}{}{}", begin > 0 ? "..." : "", line.substr(begin, end - begin),
                     end < line.size() ? "..." : "");
}

// Returns the other version of the changed line lines[at], or "" if there is none. The n-th '-'
// line of a hunk is paired with its n-th '+' line.
std::string_view CounterpartOf(const std::vector<DiffLine>& lines, size_t at) {
  const auto run_begin = [&lines](size_t end, char sign) {
    while (end > 0 && lines[end - 1].sign == sign) --end;
    return end;
  };
  const char sign = lines[at].sign;
  const size_t begin = run_begin(at, sign);
  size_t other = at;
  if (sign == '+') {
    other = run_begin(begin, '-');
  } else {
    while (other < lines.size() && lines[other].sign == '-') ++other;
  }
  other += at - begin;
  return other < lines.size() && lines[other].sign == (sign == '+' ? '-' : '+') ? lines[other].text
                                                                                : "";
}

// Returns the text of lines[at]. A long line is cut down to its beginning and the changed part.
std::string ShortenedLine(const std::vector<DiffLine>& lines, size_t at) {
  const std::string_view line = lines[at].text;
  if (line.size() <= kLineBytesMax) return std::string(line);
  if (lines[at].sign == ' ') return Excerpt(line, 0, kLineBytesMax / 2);
  const std::string_view other = CounterpartOf(lines, at);
  const size_t head = CommonPrefixLength(line, other);
  const size_t end = line.size() - CommonSuffixLength(line, other) + kKeptAroundChange;
  // Always keep the beginning of the line, because it has the field name.
  const size_t field_name_end = IndentOf(line) + kKeptAroundChange;
  const size_t begin =
      head <= field_name_end + 2 * kKeptAroundChange ? 0 : head - kKeptAroundChange;
  const std::string change = Excerpt(line, begin, std::min(end, head + 2 * kLineBytesMax));
  // Both excerpts have "..." where they meet, so substr(3) drops the second one.
  return begin == 0 ? change : Excerpt(line, 0, field_name_end) + change.substr(3);
}

}  // namespace

std::string ReadableValue(std::string_view value) {
  using Formats = kvd::v1::ValueResponse;
  DecodedValue decoded = DecodeValue(value);
  if (decoded.format == Formats::BINARY) return HexDump(value);
  if (decoded.format == Formats::TEXT) return EscapeForTerminal(value);
  if (decoded.text.ends_with('\n')) decoded.text.pop_back();
  return EscapeForTerminal(decoded.text);
}

std::string ReadableEscaped(std::string_view text) {
  constexpr size_t kJoinerBytes = 3;
  const auto is_joiner = [text](size_t i) {
    return text.substr(i).starts_with("\u200c") || text.substr(i).starts_with("\u200d");
  };
  std::string out;
  size_t done = 0;
  for (size_t at = 1; at + kJoinerBytes <= text.size(); ++at) {
    if (!is_joiner(at)) continue;
    const size_t end = at + kJoinerBytes;
    const auto is_ascii = [text](size_t i) {
      return i == text.size() || absl::ascii_isascii(static_cast<unsigned char>(text[i]));
    };
    const bool repeats = is_joiner(end) || (at >= kJoinerBytes && is_joiner(at - kJoinerBytes));
    if (repeats || (is_ascii(at - 1) && is_ascii(end))) continue;
    out.append(GoEscaped(text.substr(done, at - done))).append(text.substr(at, kJoinerBytes));
    done = end;
  }
  return out + GoEscaped(text.substr(done));
}

std::string ReadableQuoted(std::string_view text) { return '"' + ReadableEscaped(text) + '"'; }

bool FitsInLine(std::string_view value) {
  return value.size() <= kInlineBytesMax && ReadableQuoted(value).size() <= kInlineBytesMax;
}

bool ChangeFitsInLine(std::string_view before, std::string_view after) {
  const auto fits = [](std::string_view value) {
    return FitsInLine(value) && DecodeValue(value).format != kvd::v1::ValueResponse::JSON;
  };
  return fits(before) && fits(after);
}

std::vector<std::string> DiffLines(std::string_view before, std::string_view after) {
  const std::vector<std::string> a = Split(ReadableValue(before), '\n');
  const std::vector<std::string> b = Split(ReadableValue(after), '\n');
  if (a == b && before != after) {
    return {"  (the values differ only in bytes that are not displayed)"};
  }
  const std::vector<DiffLine> lines = AlignLines(a, b);
  const std::vector<bool> shown = LinesToShow(lines);
  std::vector<std::string> diff;
  for (size_t i = 0; i < lines.size(); ++i) {
    if (!shown[i]) continue;
    // Mark skipped lines with "...", unless this line is nested under the last one shown.
    if (!diff.empty() && !shown[i - 1] &&
        IndentOf(lines[i].text) <= IndentOf(diff.back().substr(2))) {
      diff.emplace_back("  ...");
    }
    diff.push_back(fmt::format("{} {}", lines[i].sign, ShortenedLine(lines, i)));
  }
  return diff;
}

}  // namespace kv::kvctl
