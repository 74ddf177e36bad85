#include "client/kvctl/keys/txn_syntax.h"

#include <fmt/format.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <map>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "base/text_file.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

void SkipSpace(std::string_view& text) {
  text = std::string_view(std::ranges::find_if_not(text, absl::ascii_isspace), text.end());
}

// Removes the characters before the first white space from `text`, and returns them.
std::string_view TakeWord(std::string_view& text) {
  const std::string_view word(text.begin(), std::ranges::find_if(text, absl::ascii_isspace));
  text.remove_prefix(word.size());
  return word;
}

// Consumes a Go escape sequence (after its backslash) from `text`, and appends its bytes to `out`.
// Unlike in C, numeric escapes have a fixed length.
bool TakeEscape(std::string_view& text, std::string& out) {
  if (text.empty()) return false;
  const char c = text[0];
  size_t length = 1;
  if ((c >= '0' && c <= '7') || c == 'x') length = 3;
  if (c == 'u') length = 5;
  if (c == 'U') length = 9;
  // \? and \' are valid in C, but not in a Go string.
  if (text.size() < length || c == '?' || c == '\'') return false;
  const std::string sequence(text.substr(0, length));
  // Check that all the digits are octal, or hexadecimal after x, u or U.
  if (length > 1 && !ParseNumber<uint32_t>(sequence.substr(1), c <= '7' ? 8 : 16)) return false;
  std::string bytes;
  if (!absl::CUnescape("\\" + sequence, &bytes)) return false;
  out += bytes;
  text.remove_prefix(length);
  return true;
}

// Returns a syntax error. Fail() maps its code, OutOfRange, to the exit code kInvalidInput.
absl::Status Malformed(std::string_view line, std::string_view why) {
  return OutOfRange("malformed comparison: {}: {}; for example: mod(\"key\") > \"0\"", line, why);
}

absl::Status SetTarget(std::string_view line, std::string_view target, const std::string& value,
                       pb::Compare& compare) {
  if (target == "val" || target == "value") {
    compare.set_target(pb::Compare::VALUE);
    compare.set_value(value);
    return absl::OkStatus();
  }
  bool lease = target == "lease";
  const auto parsed = ParseNumber<int64_t>(value, lease ? 16 : 10);
  const int64_t number = parsed.value_or(0);
  if (target == "ver" || target == "version") {
    compare.set_target(pb::Compare::VERSION);
    compare.set_version(number);
  } else if (target == "c" || target == "create") {
    compare.set_target(pb::Compare::CREATE);
    compare.set_create_revision(number);
  } else if (target == "m" || target == "mod") {
    compare.set_target(pb::Compare::MOD);
    compare.set_mod_revision(number);
  } else if (lease) {
    compare.set_target(pb::Compare::LEASE);
    compare.set_lease(number);
  } else {
    return Malformed(line, fmt::format("unknown target {}; use version, create, mod, value "
                                       "or lease",
                                       target));
  }
  if (!parsed) {
    return Malformed(line, fmt::format("\"{}\" is not a {}", value,
                                       lease ? "lease ID in hexadecimal" : "whole number"));
  }
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<std::optional<std::string>> InputLines::Next() {
  ++number_;
  std::string line;
  int c = 0;
  while ((c = getchar_unlocked()) != EOF && c != '\n') {
    if (line.size() == kInputBytesMax) {
      return AtLine(OutOfRange("the line is longer than {} MiB", kInputBytesMax >> 20));
    }
    line += static_cast<char>(c);
  }
  if (std::ferror(stdin) != 0) return absl::ErrnoToStatus(errno, "cannot read standard input");
  if (c == EOF && (line.empty() || Quirks().lenient_input)) return std::nullopt;
  if (number_ > 1 || Quirks().lenient_input) return std::string(Trim(line));
  if (const absl::Status text = CheckTextStart(line); !text.ok()) {
    return OutOfRange("standard input: {}", Message(text));
  }
  return std::string(Trim(WithoutByteOrderMark(line)));
}

absl::Status InputLines::AtLine(const absl::Status& status) const {
  if (status.ok() || Quirks().lenient_input) return status;
  // Messages quote the line, which can be huge, and end with the reason.
  constexpr size_t kEndBytes = 300;
  std::string text = Text(status);
  if (text.size() > 3 * kEndBytes) text.replace(kEndBytes, text.size() - 2 * kEndBytes, "...");
  return MakeStatus(status.code(), "line {}: {}", number_, EscapeForTerminal(text));
}

std::optional<std::string> TakeQuoted(std::string_view& text) {
  if (text.empty()) return std::nullopt;
  std::string_view rest = text.substr(1);
  std::string out;
  if (text[0] == '`') {
    size_t end = rest.find('`');
    if (end == std::string_view::npos) return std::nullopt;
    out = rest.substr(0, end);
    text = rest.substr(end + 1);
    return out;
  }
  if (text[0] != '"') return std::nullopt;
  while (!rest.empty() && rest[0] != '"') {
    char c = rest[0];
    rest.remove_prefix(1);
    if (c != '\\') {
      out += c;
    } else if (!TakeEscape(rest, out)) {
      return std::nullopt;
    }
  }
  if (rest.empty()) return std::nullopt;
  text = rest.substr(1);
  return out;
}

absl::StatusOr<std::vector<std::string>> SplitWords(std::string_view line) {
  std::vector<std::string> words;
  for (SkipSpace(line); !line.empty(); SkipSpace(line)) {
    if (line[0] == '\'') {
      size_t end = line.find('\'', 1);
      if (end == std::string_view::npos) return InvalidArgument("unterminated single quote");
      words.emplace_back(line.substr(1, end - 1));
      line.remove_prefix(end + 1);
    } else if (line[0] == '"') {
      std::string_view at = line;
      std::optional<std::string> word = TakeQuoted(line);
      if (!word) return InvalidArgument("not a valid quoted string: {}", at);
      words.push_back(*std::move(word));
    } else {
      words.emplace_back(TakeWord(line));
    }
    // A shell would join "a"b into one word, whereas etcdctl makes it two.
    if (!line.empty() && !absl::ascii_isspace(static_cast<unsigned char>(line[0])) &&
        !Quirks().lenient_input) {
      return InvalidArgument("a space is missing between the closing quote and {}", line);
    }
  }
  return words;
}

absl::StatusOr<pb::Compare> ParseCompare(std::string_view line) {
  size_t parenthesis = line.find('(');
  if (parenthesis == std::string_view::npos) return Malformed(line, "\"(\" is missing");
  std::string_view target = line.substr(0, parenthesis);
  std::string_view rest = line.substr(parenthesis + 1);
  SkipSpace(rest);
  std::optional<std::string> key = TakeQuoted(rest);
  if (!key) return Malformed(line, "the key is not a quoted string");
  if (!rest.starts_with(')')) return Malformed(line, "\")\" is missing after the key");
  rest.remove_prefix(1);
  SkipSpace(rest);
  const std::string_view op = TakeWord(rest);
  SkipSpace(rest);
  std::optional<std::string> value = TakeQuoted(rest);
  if (!value) return Malformed(line, "the value is not a quoted string");
  if (!Trim(rest).empty() && !Quirks().lenient_input) {
    return Malformed(line, "text follows the value; put each comparison on its own line");
  }

  static const std::map<std::string_view, pb::Compare::CompareResult> operators = {
      {"=", pb::Compare::EQUAL},
      {"!=", pb::Compare::NOT_EQUAL},
      {">", pb::Compare::GREATER},
      {"<", pb::Compare::LESS}};
  if (!operators.contains(op)) {
    return Malformed(line, fmt::format("unknown operator \"{}\"; use =, !=, > or <", op));
  }
  pb::Compare compare;
  compare.set_key(*key);
  compare.set_result(operators.at(op));
  RETURN_IF_ERROR(SetTarget(line, target, *value, compare));
  return compare;
}

absl::StatusOr<Arguments> ParseCommandLine(const Command& commands, std::string_view line) {
  ASSIGN_OR_RETURN(const std::vector<std::string> words, SplitWords(line));
  ASSIGN_OR_RETURN(Arguments arguments, Parse(commands, {}, words));
  if (Quirks().lenient_input) return arguments;
  if (arguments.help) return InvalidArgument("-h and --help work only on the command line");
  return arguments;
}

}  // namespace kv::kvctl
