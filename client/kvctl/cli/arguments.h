// The tables that describe the commands and flags of kvctl, and a command line that was read with
// them. The help pages and the shell completion come from the same tables.
//
// The syntax is that of base/flags/flags.h. A command may be shortened as long as it stays
// unambiguous.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/status.h"
#include "base/text.h"

namespace kv::kvctl {

// An error whose message is for the user. The code chooses the exit code (see Fail in session.h).
inline absl::Status Refused(std::string text,
                            absl::StatusCode code = absl::StatusCode::kInvalidArgument) {
  return absl::Status(code, text);
}

enum class FlagType { kBool, kInt, kString, kStrings, kDuration };

// Returns the expected form if `text` is not a valid value of this type.
std::optional<std::string> WhyInvalid(FlagType type, const std::string& text);

struct Flag {
  std::string_view name;
  char letter = 0;  // The short form; 0: none.
  FlagType type = FlagType::kBool;
  std::string_view fallback = {};  // The default value as text; empty: false, 0 or "".
  std::string_view help = {};
  std::vector<std::string_view> choices = {};  // Offered by shell completion.
  // Flags that set the same thing in another way. If one of them is on the command line, this
  // flag's variable is ignored. If one of them is given at all, this flag's value in a context is
  // ignored.
  std::vector<std::string_view> overridden_by = {};
};

class Arguments;

// The exit code of a command, or an error for main() to print.
using Outcome = absl::StatusOr<int>;

struct Command {
  std::string_view name;
  std::string_view group = {};      // Heading in the help of kvctl; top-level commands only.
  std::string_view summary = {};    // One line.
  std::string_view arguments = {};  // For the usage line, such as "<key> [range_end]".
  std::string_view text = {};       // Details and examples.
  std::vector<Flag> flags = {};
  std::function<Outcome(const Arguments&)> run = nullptr;
  std::vector<Command> children = {};
  bool offline = false;  // Needs no connection, so KVCTL_… variables are ignored.
  // Environment variables that the command itself reads, without the prefix.
  std::vector<std::string_view> variables = {};
  // What other tools call this command. The error for such a word suggests it.
  std::vector<std::string_view> suggested_for = {};
};

// A parsed command line.
class Arguments {
 public:
  const Command* command = nullptr;
  std::string path;                 // Of the command, such as "endpoint status".
  std::vector<std::string> rest;    // All words that are neither commands nor flags.
  std::optional<size_t> separator;  // How many words of `rest` stand before `--`.
  std::vector<Flag> flags;  // Those of the parents, then those of the command. No global ones.

  // Values of flags: of the command, of its parents, and global ones.
  bool Given(std::string_view flag) const;  // Set on the command line or in the environment.
  bool OnCommandLine(std::string_view flag) const;
  bool Bool(std::string_view flag) const;
  int64_t Int(std::string_view flag) const;
  const std::string& String(std::string_view flag) const;
  std::vector<std::string> Strings(std::string_view flag) const;  // Split at commas.
  absl::Duration Duration(std::string_view flag) const;
  void Set(const Flag& flag, const std::string& value);  // `value` must be valid for the flag.
  void Override(const std::string& flag, const std::string& value);  // As if on the command line.
  void Unset(const Flag& flag);  // Returns to the default value.

 private:
  friend absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                         const std::vector<std::string>& words);
  std::map<std::string, std::string, std::less<>> values_;  // Of every flag.
  std::set<std::string, std::less<>> given_;
  std::set<std::string, std::less<>> on_command_line_;
};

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
std::string FlagTable(const std::vector<Flag>& flags);

}  // namespace kv::kvctl
