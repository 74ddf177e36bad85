// The tables that define kvctl's commands and flags, and the result of parsing a command line. The
// parser (parser.h), the help pages and shell completion are all generated from these tables.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/flags/flags.h"
#include "base/status.h"
#include "base/text.h"

namespace kv::kvctl {

// The values of the flags that all commands accept. GlobalFlags() describes them.
struct Globals {
  std::vector<std::string> endpoints;
  std::string context, write_out, cacert, cert, key, discovery_srv, discovery_srv_name;
  std::string user, password, password_file, password_command, auth_jwt_token, token_file;
  absl::Duration dial_timeout, command_timeout, keepalive_time, keepalive_timeout;
  int64_t max_request_bytes{}, max_recv_bytes{};
  bool help{}, yes{}, hex{}, debug{}, insecure_transport{}, insecure_skip_tls_verify{};
  bool insecure_discovery{}, insecure_credentials{};
};

// Identifies a global flag by its member pointer, or a command's flag by its name. The member
// pointer alternatives are in the same order as cli::Type.
using Field =
    std::variant<bool Globals::*, int64_t Globals::*, std::string Globals::*,
                 std::vector<std::string> Globals::*, absl::Duration Globals::*, std::string_view>;

struct Flag : cli::Flag {
  // Describes a global flag.
  Flag(std::string_view long_name, Field target, std::string_view description,
       std::string_view default_value = {}, char short_name = 0, std::string_view completions = {})
      : cli::Flag{long_name, static_cast<cli::Type>(target.index()), description, default_value,
                  short_name},
        field(target),
        choices(completions) {}
  // Describes a command-specific flag. Most commands use Arguments::Bind instead.
  Flag(std::string_view long_name, cli::Type syntax, std::string_view description,
       std::string_view default_value = {}, char short_name = 0, std::string_view completions = {})
      : cli::Flag{long_name, syntax, description, default_value, short_name},
        field(long_name),
        choices(completions) {}

  // Fails if `text` is not a valid value for this flag. The error message calls `text` a `noun`,
  // and says that it came from `source`, such as the name of an environment variable.
  absl::Status Check(const std::string& text, std::string_view source,
                     std::string_view noun = "value") const;

  Field field;
  std::string_view choices;  // Comma-separated values for shell completion.
};

class Arguments;

// The exit code of a command, or an error for main() to print.
using Outcome = absl::StatusOr<int>;

// The function that implements a command, together with the command's flags. The flags come from
// the function's parameter type, a struct derived from Arguments (see below).
struct Handler {
  Handler() = default;
  template <typename Own>
  Handler(Outcome (*function)(const Own&))  // NOLINT(google-explicit-constructor): for tables.
      : flags(Own().flags),
        call([function](const auto& given) { return function(given.template As<Own>()); }) {}

  std::vector<Flag> flags;
  std::function<Outcome(const Arguments&)> call;
};

// Wraps `handler` to check the argument count against the usage line, such as "<key> [range_end]".
Handler WithUsageCheck(Handler handler);

struct Command {
  std::string_view name;
  std::string_view group = "Commands";  // The heading on the help page of the parent.
  std::string_view summary = {};
  std::string_view arguments = {};  // The end of the usage line, such as "<key> [range_end]".
  std::string_view text = {};       // Details and examples.
  // Flags in addition to those that `run` declares. Subcommands inherit them.
  std::vector<Flag> flags = {};
  Handler run = {};
  std::vector<Command> children = {};
  bool offline = false;  // If true, the command needs no connection and ignores KVCTL_… variables.
  // Environment variables that the command itself reads, without the prefix.
  std::vector<std::string_view> variables = {};
  // Names of this command in other tools. If the user types one, the error suggests `name`.
  std::vector<std::string_view> suggested_for = {};
  bool hidden = false;  // If true, help pages, completion and suggestions leave the command out.
  // Set for a command of etcdctl that kvctl lacks. Using it fails with this text as a hint.
  std::string_view unsupported = {};
};

// Returns a hidden stub for an unsupported etcdctl command, which fails with an explanation.
Command UnsupportedEtcdctlCommand(std::string_view name);

// Where a flag's value came from. Later enumerators take precedence. kEnvironment covers both
// environment variables and kvctl contexts (saved connection profiles).
enum class Source { kDefault, kEnvironment, kCommandLine };

// A parsed command line. A command with flags of its own takes a derived struct:
//
//     struct TreeArguments : Arguments {
//       int64_t depth = Bind(&depth, "depth", "maximum number of levels", "3");
//     };
//     Outcome ShowTree(const TreeArguments& arguments);
class Arguments : public Globals {
 public:
  const Command* root = nullptr;  // The command tree that `command` belongs to.
  const Command* command = nullptr;
  std::string path;                 // The full name of the command, such as "endpoint status".
  std::vector<std::string> rest;    // The positional arguments.
  std::optional<size_t> separator;  // The number of positional arguments before `--`.
  // The flags of the parent commands, followed by the command's own. Global flags are not included.
  std::vector<Flag> flags;
  std::vector<Flag> inherited;  // Only the flags of the parent commands.

  // Converts the parsed command line to a command's own argument struct, filling in its fields.
  template <typename Own>
  Own As() const {
    Own own;
    own.FillFrom(*this);
    return own;
  }

  bool Given(Field field) const { return Find(field).source != Source::kDefault; }
  bool OnCommandLine(Field field) const { return Find(field).source == Source::kCommandLine; }
  std::string TextOf(Field field) const { return Find(field).text; }  // The unparsed value.
  // Whether `field` was set by `source` or by a source of higher precedence. Also true if such a
  // source set a flag that supersedes `field`, as --endpoints supersedes --discovery-srv.
  bool Overrides(Field field, Source source) const;

  // Parses `text` into `field`, and records the source. `text` must be empty or valid.
  void Set(Field field, std::string_view text, Source source = Source::kCommandLine);

 protected:
  // Declares a flag. Call it in the initializer of the flag's field, whose type determines the
  // flag's type. A std::optional field stays empty unless the user sets the flag, so
  // `default_string` then only appears on the help page.
  template <typename Value>
  Value Bind(Value* field, std::string_view name, std::string_view description,
             std::string_view default_string = {}, char letter = 0, std::string_view choices = {}) {
    flags.emplace_back(name, TypeOf(field), description, default_string, letter, choices);
    targets_.emplace_back(field);
    return Value();
  }

 private:
  using Target =
      std::variant<bool*, int64_t*, std::string*, std::vector<std::string>*, absl::Duration*,
                   std::optional<bool>*, std::optional<int64_t>*, std::optional<std::string>*>;
  struct Setting {
    Field field;
    std::string text;
    Source source;
  };
  Setting Find(Field field) const;
  static cli::Type TypeOf(Target target);
  void FillFrom(const Arguments& given);

  std::vector<Setting> settings_;
  // targets_[i] points to the field that receives the value of flags[i]. FillFrom empties this
  // list.
  std::vector<Target> targets_;
};

// Returns the command as the user would type it in full, such as "kvctl member add".
std::string FullName(const Arguments& arguments);

// Fails if there are more positional arguments than the command's usage line allows.
absl::Status CheckNoExtraArguments(const Arguments& arguments);

// Returns `flags` plus --help, which every command accepts.
std::vector<Flag> WithHelp(std::vector<Flag> flags);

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
