// The tables that describe the commands and flags of kvctl, and a command line that was read with
// them. The help pages and the shell completion come from the same tables.
//
// The syntax is that of base/flags/flags.h. A command may be shortened as long as it stays
// unambiguous.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/flags/flags.h"
#include "base/text.h"
#include "client/kvctl/cli/options.h"

namespace kv::kvctl {

// The field of Options that a flag sets. The alternatives are in the order of cli::Type.
using Field = std::variant<bool Options::*, int64_t Options::*, std::string Options::*,
                           std::vector<std::string> Options::*, absl::Duration Options::*>;

// The definition of a flag, for example {"limit", &Options::limit, "maximum results", "100"}.
struct Flag : cli::Flag {
  Flag(std::string_view long_name, Field target, std::string_view description,
       std::string_view default_value = {}, char short_name = 0, std::string_view completions = {})
      : cli::Flag{long_name, static_cast<cli::Type>(target.index()), description, default_value,
                  short_name},
        field(target),
        choices(SplitAtCommas(completions)) {}

  // Fails if `text` is not a valid value. The error names `source`, such as a variable.
  absl::Status Check(const std::string& text, std::string_view source,
                     std::string_view noun = "value") const;

  Field field;
  std::vector<std::string> choices;  // Shell completion offers these values.
};

class Arguments;

// The exit code of a command, or an error for main() to print.
using Outcome = absl::StatusOr<int>;

struct Command {
  std::string_view name;
  std::string_view group = "Commands";  // The heading on the help page of the parent.
  std::string_view summary = {};
  std::string_view arguments = {};  // The end of the usage line, such as "<key> [range_end]".
  std::string_view text = {};       // Details and examples.
  std::vector<Flag> flags = {};
  std::function<Outcome(const Arguments&)> run = nullptr;
  std::vector<Command> children = {};
  bool offline = false;  // If true, the command needs no connection and ignores KVCTL_… variables.
  // Environment variables that the command itself reads, without the prefix.
  std::vector<std::string_view> variables = {};
  // Names of this command in other tools. If the user types one, the error suggests `name`.
  std::vector<std::string_view> suggested_for = {};
};

// Where a value came from. Later enumerators take precedence. kEnvironment includes contexts.
enum class Source { kDefault, kEnvironment, kCommandLine };

// A parsed command line.
class Arguments : public Options {
 public:
  const Command* command = nullptr;
  std::string path;                 // The full name of the command, such as "endpoint status".
  std::vector<std::string> rest;    // All words that are neither commands nor flags.
  std::optional<size_t> separator;  // How many words of `rest` stand before `--`.
  std::vector<Flag> flags;  // The flags of the parents, then of the command, but no global flags.

  bool Given(Field field) const { return Find(field).source != Source::kDefault; }
  bool OnCommandLine(Field field) const { return Find(field).source == Source::kCommandLine; }
  std::string TextOf(Field field) const { return Find(field).text; }  // The unparsed value.
  // Whether `field` was set by `source` or by a source of higher precedence. A flag that supersedes
  // `field` counts too, as --endpoints does for --discovery-srv.
  bool Overrides(Field field, Source source) const;

  // Parses `text` into `field`, and records the source. `text` must be empty or valid.
  void Set(Field field, std::string_view text, Source source = Source::kCommandLine);

 private:
  struct Setting {
    Field field;
    std::string text;
    Source source;
  };
  Setting Find(Field field) const;

  std::vector<Setting> settings_;
};

// Moves the names of the command before all flags, because etcdctl accepts a command's flags before
// its name. As there, a flag that is not known yet takes the next word as its value.
void MoveCommandToFront(const Command& root, const std::vector<Flag>& global,
                        std::vector<std::string>& words);

// Parses `words`, the command line without the program's name. The message of an error is for the
// user. `root` has no flags of its own, and must outlive the result.
absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words);

// Sets flags from environment variables, such as PREFIX_WRITE_OUT for --write-out. Only global
// flags and flags of the command's parents can be set this way. A flag on the command line
// overrides its variable. Fails if a variable that is used has an invalid value. Adds a warning for
// each unknown variable that begins with the prefix.
absl::Status AddEnvironment(const Command& root, const std::vector<Flag>& global,
                            const Variables& environment, std::string_view prefix,
                            Arguments& arguments, std::vector<std::string>& warnings);

// The text that --help prints for the command in `arguments`.
std::string Help(const Arguments& arguments);
std::string FlagTable(std::vector<Flag> flags);

}  // namespace kv::kvctl
