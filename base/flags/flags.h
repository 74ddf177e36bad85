// The flags of kvd and kvctl: their description and their help page.
//
// Each program has a table whose rows add a field to Flag: server/app/config/flags.h and
// client/kvctl/cli/arguments.h. The type of the field decides the type of the flag.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace kv::cli {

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

// Joins pairs of a heading and a text. Each heading is printed once, before all its texts.
std::string UnderHeadings(const std::vector<std::pair<std::string_view, std::string>>& entries);

}  // namespace kv::cli
