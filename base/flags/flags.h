// The flags of kvd and kvctl: their description, their syntax and their help page.
//
// Each program has a table whose rows add a field to Flag: server/config/flags.h and
// client/kvctl/cli/arguments.h. The type of the field decides the type of the flag.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"

namespace kv {

namespace cli {

enum class Type {
  kBool,  // --flag alone means true. Only --flag=value gives another value.
  kInt,
  kString,
  kList,  // Commas separate the values.
  kDuration,
  kOptional,  // The value is the next word, or "true" if that word is a flag or is missing.
};

struct Flag {
  std::string_view name;
  Type type = Type::kBool;
  std::string_view help = {};
  std::string_view fallback = {};    // The default value, as the help page shows it.
  char letter = 0;                   // The short form, or 0 if there is none.
  std::string_view group = "Flags";  // The heading on the help page.
};

struct Parsed {
  // The names and values of the flags, in the order of the command line.
  std::vector<std::pair<std::string_view, std::string>> values;
  // Parse errors. Each holds the offending argument as the user wrote it.
  std::optional<std::string> unknown_flag;
  std::optional<std::string> lacks_value;
};

// Moves the flags at the beginning of `words` into `parsed`. Stops before `--` or any other word.
// The syntax is that of etcdctl: `--flag value`, `--flag=value`, `-w json`, `-wjson` or `-w=json`.
void ReadFlags(const std::vector<Flag>& flags, std::span<const std::string>& words, Parsed& parsed);

// Joins pairs of a heading and a text. Each heading is printed once, before all its texts.
std::string UnderHeadings(const std::vector<std::pair<std::string_view, std::string>>& entries);

}  // namespace cli
}  // namespace kv
