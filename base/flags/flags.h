// Flag definitions and help page layout, shared by kvd and kvctl.
//
// Each program has a flag table (server/app/config/flags.h, client/kvctl/cli/arguments.h) whose
// rows extend Flag with the field that stores the value. The field's type determines Flag::type.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace kv::cli {

enum class Type {
  kBool,  // --flag alone means true; any other value needs --flag=value.
  kInt,
  kString,
  kList,  // The value is a comma-separated list.
  kDuration,
  // Takes the next argument as its value. If a flag or nothing follows, the value is "true".
  kOptional,
};

struct Flag {
  std::string_view name;
  Type type = Type::kBool;
  std::string_view help = {};
  std::string_view default_string = {};  // The default value, as the help page shows it.
  char letter = 0;                       // The short form, or 0 if there is none.
  std::string_view group = "Flags";      // The heading on the help page.
};

// Formats (heading, text) pairs, grouping all texts with the same heading under it.
std::string UnderHeadings(const std::vector<std::pair<std::string_view, std::string>>& entries);

}  // namespace kv::cli
