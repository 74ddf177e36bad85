// Parses command lines and formats help pages with CLI11, for kvd and kvctl.
//
// The rules are those of etcdctl. Flags may stand before, between and after the other words:
// `--flag value`, `--flag=value`, `-w json` or `-wjson`. `--` ends the flags. Values and data are
// arbitrary bytes, and come back unchanged. The caller converts them and words the errors.
//
// CLI11 is slow to compile, so only command_line.cc includes it.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace kv::cli {

enum class Takes {
  kNothing,  // A switch: alone, it has the value "true". Only --flag=value gives it another.
  kValue,
  kOptionalValue,  // The next word, unless that is a flag; otherwise "true".
};

struct Option {
  std::string_view name;
  char letter = 0;  // The short form; 0: none.
  Takes takes = Takes::kNothing;
  // For the help page.
  std::string label = {};  // Follows the name, for example the type of the value.
  std::string help = {};
  std::string_view group = "Flags";
};

// A program, or one of its commands.
struct Syntax {
  std::string_view name = {};
  std::vector<std::string> aliases = {};
  std::vector<Option> options = {};  // Its commands accept them too.
  std::vector<Syntax> commands = {};
  // For the help page of its parent.
  std::string_view summary = {};
  std::string_view group = "Commands";
};

struct Parsed {
  // The names of the commands, then the data. An unknown command stands in place of a name.
  std::vector<std::string> words;
  std::optional<size_t> separator;  // The number of `words` before `--`.
  // Names and values. The values of a repeated flag are in the order of the command line.
  std::vector<std::pair<std::string, std::string>> flags;
  // The errors. Each holds the argument as the user wrote it.
  std::optional<std::string> unknown_flag;
  std::optional<std::string> lacks_value;
};

// `arguments` does not include the name of the program.
Parsed Parse(const Syntax& syntax, const std::vector<std::string>& arguments);

// Lists the commands and flags of `syntax` by group. Descriptions stand in a column, or below the
// flags if those are too long for that.
std::string Help(const Syntax& syntax);

}  // namespace kv::cli
