#include "server/app/config/arguments.h"

#include <fmt/format.h>

#include <CLI/CLI.hpp>  // Slow to compile, so no other file of the server includes it.
#include <algorithm>
#include <map>
#include <optional>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "server/app/config/sources.h"

namespace kv {
namespace {

// Every value gets this prefix before CLI11 sees it, so that CLI11 leaves it alone. Otherwise CLI11
// would read `--flag=` as a flag without a value, `{}` as a default and `--` as the end of the
// flags, and newer versions would unescape `[[xx]]`.
constexpr char kValuePrefix = '=';

// Strips kValuePrefix from a result of CLI11. Returns nullopt if the flag was given without a
// value, in which case `result` is a placeholder without the prefix.
std::optional<std::string> ValueOf(const std::string& result) {
  return result.starts_with(kValuePrefix) ? std::optional(result.substr(1)) : std::nullopt;
}

// If `argument` is a known flag (-name, --name or --name=value), returns its name, or its current
// name if the flag has been renamed. Otherwise returns "".
std::string_view KnownFlagIn(const Flags& flags, std::string_view argument) {
  if (!argument.starts_with('-')) return {};
  argument.remove_prefix(argument.starts_with("--") ? 2 : 1);
  const std::string_view name = argument.substr(0, argument.find('='));
  if (name == "h" || name == "help") return "help";
  if (name == "help-all" || name == "version" || name == "dry-run") return name;
  const Flag* flag = FindFlag(flags, name);
  return flag == nullptr ? std::string_view() : flag->name;
}

struct NormalizedLine {
  std::vector<std::string> words;
  // Maps each flag's current name to how the user wrote it, such as "-experimental-max-learners".
  std::map<std::string_view, std::string> spellings;
};

// Rewrites each known flag as --current-name, and puts kValuePrefix before everything else.
NormalizedLine Normalize(const Flags& flags, const std::vector<std::string>& arguments) {
  NormalizedLine line;
  for (const std::string& argument : arguments) {
    const std::string_view name = KnownFlagIn(flags, argument);
    if (name.empty()) {
      line.words.push_back(kValuePrefix + argument);
      continue;
    }
    const size_t equals = argument.find('=');
    line.spellings[name] = argument.substr(0, equals);
    std::string& word = line.words.emplace_back(fmt::format("--{}", name));
    if (equals != argument.npos) {
      word += fmt::format("={}{}", kValuePrefix, argument.substr(equals + 1));
    }
  }
  return line;
}

// Declares `flag` to CLI11. The value is always declared optional, because if a required value were
// missing, CLI11 would consume the next flag as the value.
const CLI::Option* Declare(CLI::App& app, const Flag& flag) {
  const std::string name = fmt::format("--{}", flag.name);
  if (flag.type == cli::Type::kBool) return app.add_flag(name);
  return app.add_option(name)->expected(0, 1)->take_last();
}

absl::StatusOr<bool> IsTrue(const CLI::Option& option) {
  if (option.count() == 0) return false;
  const std::string value = ValueOf(option.results().back()).value_or("true");
  if (const std::optional<bool> parsed = ParseBool(value)) return *parsed;
  return InvalidArgument("{}=\"{}\": must be true or false", option.get_name(), value);
}

bool LooksLikeFlag(std::string_view word) {
  return word.starts_with('-') && word.find_first_not_of('-') != word.npos;
}

absl::Status UnknownArgument(const Flags& flags, std::string_view argument) {
  if (!argument.starts_with('-')) {
    return InvalidArgument("unexpected argument \"{}\": kvd only takes flags; see kvd --help-all",
                           argument);
  }
  const std::string_view spelling = argument.substr(0, argument.find('='));
  const size_t dashes = std::min(spelling.find_first_not_of('-'), spelling.size());
  return InvalidArgument("unknown flag {}: {}see kvd --help-all", spelling,
                         SuggestFlag(flags, spelling.substr(dashes), "--"));
}

// Scripts override a flag by appending it, also --join, so the last value wins. But whoever repeats
// one of kvd's own lists of names or prefixes expects the items to add up.
absl::Status SetFlag(const Flag& flag, const Setting& given, Arguments& result) {
  const auto [at, added] = result.settings.try_emplace(std::string(flag.name), given);
  if (added || at->second.value == given.value) return absl::OkStatus();
  if (flag.type == cli::Type::kList && flag.name != "join" && !IsEtcdFlag(flag, given.value)) {
    return InvalidArgument("{} is given more than once; put all items in one comma-separated list",
                           given.origin);
  }
  at->second = given;
  result.warnings.push_back(given.origin + " is given more than once; using the last value");
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<Arguments> ReadArguments(const Flags& flags,
                                        const std::vector<std::string>& arguments) {
  const NormalizedLine line = Normalize(flags, arguments);
  CLI::App app;
  app.allow_extras();   // Unknown arguments are reported below, with a suggestion.
  app.set_help_flag();  // Removes CLI11's --help, because kvd has its own help page.
  const CLI::Option* help = app.add_flag("--help");
  const CLI::Option* help_all = app.add_flag("--help-all");
  const CLI::Option* version = app.add_flag("--version");
  const CLI::Option* dry_run = app.add_flag("--dry-run");
  std::vector<std::pair<const Flag*, const CLI::Option*>> options;
  for (const Flag& flag : flags) {
    // Declare only the flags that were given, because CLI11 takes quadratic time to declare them.
    if (line.spellings.contains(flag.name)) options.emplace_back(&flag, Declare(app, flag));
  }
  try {
    app.parse(std::vector(line.words.rbegin(), line.words.rend()));  // CLI11 reads from the back.
  } catch (const CLI::ParseError& error) {
    return InvalidArgument("{}; see kvd --help-all", error.what());
  }

  Arguments result{.settings = {}, .help = help->count() > 0, .help_all = help_all->count() > 0};
  ASSIGN_OR_RETURN(result.version, IsTrue(*version));
  ASSIGN_OR_RETURN(result.dry_run, IsTrue(*dry_run));
  if (result.help || result.help_all || result.version) return result;
  const std::vector<std::string> extras = app.remaining();
  if (!extras.empty()) {
    const std::string extra = *ValueOf(extras.front());
    // The only extra argument allowed is a "--" at the very end.
    const bool is_terminator = extras.size() == 1 && extra == "--" && arguments.back() == "--";
    if (!is_terminator) return UnknownArgument(flags, extra);
  }
  for (const auto& [flag, option] : options) {
    const std::string& origin = line.spellings.at(flag->name);
    const bool is_optional = flag->type == cli::Type::kOptional;
    for (const std::string& given : option->results()) {
      const std::optional<std::string> value = ValueOf(given);
      if (!value && !is_optional && flag->type != cli::Type::kBool) {
        return InvalidArgument("flag {0} needs a value; use {0}=VALUE, or see kvd --help-all",
                               origin);
      }
      // Report a misspelled flag that CLI11 has taken as the optional value of the previous flag.
      if (is_optional && value && LooksLikeFlag(*value) &&
          std::ranges::count(arguments, *value) > 0) {
        return UnknownArgument(flags, *value);
      }
      if (value && value->empty()) RETURN_IF_ERROR(CheckMayBeEmpty(*flag, origin));
      RETURN_IF_ERROR(SetFlag(*flag, {.value = value.value_or("true"), .origin = origin}, result));
    }
  }
  return result;
}

}  // namespace kv
