#include "client/kvctl/cli/arguments.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <optional>
#include <set>

#include "base/flags/flags.h"

namespace kv::kvctl {
namespace {

std::optional<int64_t> ParseInt(std::string_view text) {
  if (text.starts_with('+')) text.remove_prefix(1);
  return ParseNumber<int64_t>(text);
}

constexpr const char* kTypeNames[] = {"", "int", "string", "strings", "duration"};  // By FlagType.

const Command* FindChild(const Command& parent, std::string_view name) {
  for (const Command& child : parent.children) {
    if (child.name == name) return &child;
  }
  const Command* found = nullptr;
  for (const Command& child : parent.children) {
    if (!child.name.starts_with(name) || name.empty()) continue;
    if (found != nullptr) return nullptr;
    found = &child;
  }
  return found;
}

std::vector<cli::Option> OptionsOf(const std::vector<Flag>& flags) {
  std::vector<cli::Option> options;
  for (const Flag& flag : flags) {
    std::string help(flag.help);
    const char* quote = flag.type == FlagType::kString ? "\"" : "";
    if (!flag.fallback.empty()) help += fmt::format(" (default {0}{1}{0})", quote, flag.fallback);
    const cli::Takes takes =
        flag.type == FlagType::kBool ? cli::Takes::kNothing : cli::Takes::kValue;
    options.push_back(
        {flag.name, flag.letter, takes, kTypeNames[static_cast<int>(flag.type)], help});
  }
  std::ranges::sort(options, {}, &cli::Option::name);
  return options;
}

// Each of `words` that is an abbreviation of a command becomes an alias of it.
cli::Syntax SyntaxOf(const Command& command, const std::vector<std::string>& words) {
  cli::Syntax syntax{
      .name = command.name, .options = OptionsOf(command.flags), .summary = command.summary};
  if (!command.group.empty()) syntax.group = command.group;
  for (const Command& child : command.children) {
    std::vector<std::string>& aliases =
        syntax.commands.emplace_back(SyntaxOf(child, words)).aliases;
    for (const std::string& word : words) {
      if (word == child.name || !child.name.starts_with(word)) continue;
      if (FindChild(command, word) == &child && std::ranges::count(aliases, word) == 0)
        aliases.push_back(word);
    }
  }
  return syntax;
}

// `flags` and --help.
std::vector<Flag> WithHelp(std::vector<Flag> flags) {
  flags.push_back({.name = "help", .letter = 'h', .help = "show this help"});
  return flags;
}

// For example "kvctl member add".
std::string FullName(const Arguments& arguments) {
  return arguments.path.empty() ? "kvctl" : "kvctl " + arguments.path;
}

// The number of insertions, deletions, replacements and swaps of neighbours that turn `a` into `b`.
size_t EditDistance(std::string_view a, std::string_view b) {
  std::vector<std::vector<size_t>> distance(a.size() + 1, std::vector<size_t>(b.size() + 1));
  for (size_t i = 0; i <= a.size(); ++i) {
    for (size_t j = 0; j <= b.size(); ++j) {
      size_t& here = distance[i][j] = std::max(i, j);
      if (i == 0 || j == 0) continue;
      here = std::min({distance[i - 1][j] + 1, distance[i][j - 1] + 1,
                       distance[i - 1][j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1)});
      if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1]) {
        here = std::min(here, distance[i - 2][j - 2] + 1);
      }
    }
  }
  return distance[a.size()][b.size()];
}

// The names of the commands or flags that `word` begins, or else of those that it misspells least.
template <typename Named>
std::vector<std::string_view> SimilarNames(const std::vector<Named>& all, std::string_view word) {
  size_t least = word.size() <= 4 ? 1 : 2;
  std::vector<std::string_view> similar;
  for (const Named& each : all) {
    if (word.empty() || word.size() > each.name.size() + least) continue;
    const size_t distance = each.name.starts_with(word) ? 0 : EditDistance(each.name, word);
    if (distance < least) similar.clear();
    if (distance <= least) similar.push_back(each.name);
    least = std::min(least, distance);
  }
  return similar;
}

absl::Status UnknownCommand(const Arguments& arguments, const std::string& word) {
  const std::vector<Command>& commands = arguments.command->children;
  std::vector<std::string_view> meant = SimilarNames(commands, word);
  std::vector<std::string_view> all;
  for (const Command& command : commands) {
    all.push_back(command.name);
    if (std::ranges::count(command.suggested_for, word) > 0) meant = {command.name};
  }
  const std::string help =
      !meant.empty()           ? fmt::format("did you mean {}?", fmt::join(meant, " or "))
      : arguments.path.empty() ? "see `kvctl --help`"
                               : fmt::format("available commands: {}", fmt::join(all, ", "));
  return Refused(
      fmt::format("unknown command \"{}\" for \"{}\"; {}", word, FullName(arguments), help));
}

absl::Status UnknownFlag(const Arguments& arguments, std::vector<Flag> global,
                         const std::string& word) {
  if (!word.starts_with("--")) {
    return Refused(fmt::format(
        "unknown shorthand flag: '{}' in {}; put `--` before a key or value that begins "
        "with a dash",
        word[1], word));
  }
  const std::string flag = word.substr(0, word.find('='));
  if (std::ranges::count(arguments.flags, flag.substr(2), &Flag::name) > 0) {
    return Refused(fmt::format("unknown flag: {}; write it after `{}`", flag, FullName(arguments)));
  }
  global.insert(global.end(), arguments.flags.begin(), arguments.flags.end());
  if (const auto meant = SimilarNames(global, flag.substr(2)); !meant.empty()) {
    return Refused(
        fmt::format("unknown flag: {}; did you mean --{}?", flag, fmt::join(meant, " or --")));
  }
  return Refused(fmt::format("unknown flag: {}; see `{} --help` and `kvctl options`", flag,
                             FullName(arguments)));
}

}  // namespace

std::optional<std::string> WhyInvalid(FlagType type, const std::string& text) {
  if (type == FlagType::kBool && !ParseBool(text)) return "use true or false";
  if (type == FlagType::kInt && !ParseInt(text)) return "use a whole number";
  absl::Duration duration;
  if (type != FlagType::kDuration || absl::ParseDuration(text, &duration)) return std::nullopt;
  return "use a number with a unit, for example 500ms, 5s or 1m";
}

bool Arguments::OnCommandLine(std::string_view flag) const {
  return on_command_line_.contains(flag);
}

bool Arguments::Given(std::string_view flag) const { return given_.contains(flag); }

const std::string& Arguments::String(std::string_view flag) const {
  static const std::string nothing;
  auto found = values_.find(flag);
  return found == values_.end() ? nothing : found->second;
}

bool Arguments::Bool(std::string_view flag) const {
  return ParseBool(String(flag)).value_or(false);
}

int64_t Arguments::Int(std::string_view flag) const { return ParseInt(String(flag)).value_or(0); }

absl::Duration Arguments::Duration(std::string_view flag) const {
  absl::Duration value;
  return absl::ParseDuration(String(flag), &value) ? value : absl::ZeroDuration();
}

std::vector<std::string> Arguments::Strings(std::string_view flag) const {
  return SplitAtCommas(String(flag));
}

void Arguments::Set(const Flag& flag, const std::string& value) {
  std::string& stored = values_[std::string(flag.name)];
  // A list flag may be given several times.
  const bool repeated = !given_.emplace(flag.name).second;
  stored = repeated && flag.type == FlagType::kStrings ? stored + "," + value : value;
}

void Arguments::Unset(const Flag& flag) {
  const std::string name(flag.name);
  values_[name] = flag.fallback;
  given_.erase(name);
}

void Arguments::Override(const std::string& flag, const std::string& value) {
  Set({.name = flag}, value);
  on_command_line_.insert(flag);
}

absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words) {
  std::vector<Flag> flags = WithHelp(global);
  cli::Syntax syntax = SyntaxOf(root, words);
  syntax.options = OptionsOf(flags);
  const cli::Parsed parsed = cli::Parse(syntax, words);

  Arguments arguments;
  arguments.command = &root;
  auto word = parsed.words.begin();
  for (; word != parsed.words.end() && !arguments.command->children.empty(); ++word) {
    const Command* child = FindChild(*arguments.command, *word);
    if (child == nullptr) return UnknownCommand(arguments, *word);
    arguments.command = child;
    arguments.path += fmt::format("{}{}", arguments.path.empty() ? "" : " ", child->name);
    arguments.flags.insert(arguments.flags.end(), child->flags.begin(), child->flags.end());
  }
  if (parsed.unknown_flag) return UnknownFlag(arguments, flags, *parsed.unknown_flag);
  if (parsed.lacks_value) return Refused("flag needs an argument: " + *parsed.lacks_value);
  arguments.rest.assign(word, parsed.words.end());
  const size_t commands = parsed.words.size() - arguments.rest.size();
  if (parsed.separator) arguments.separator = std::max(*parsed.separator, commands) - commands;

  flags.insert(flags.end(), arguments.flags.begin(), arguments.flags.end());
  for (const Flag& flag : flags) arguments.values_.emplace(flag.name, flag.fallback);
  for (const auto& [name, value] : parsed.flags) {
    const Flag& flag = *std::ranges::find(flags, name, &Flag::name);
    if (const auto why = WhyInvalid(flag.type, value)) {
      return Refused(fmt::format("invalid argument \"{}\" for \"--{}\": {}", value, name, *why));
    }
    arguments.Set(flag, value);
  }
  arguments.on_command_line_ = arguments.given_;
  return arguments;
}

absl::Status AddEnvironment(const Command& root, const std::vector<Flag>& global,
                            const Variables& environment, std::string_view prefix,
                            Arguments& arguments, std::vector<std::string>& warnings) {
  std::vector<Flag> inherited = global;
  inherited.insert(inherited.end(), arguments.flags.begin(),
                   arguments.flags.end() - std::ssize(arguments.command->flags));
  std::set<std::string> known;
  for (const Flag& flag : inherited) {
    std::string name = VariableOf(prefix, flag.name);
    known.insert(name);
    auto found = environment.find(name);
    if (found == environment.end() || found->second.empty()) continue;
    const bool overridden = std::ranges::any_of(
        flag.overridden_by, [&](std::string_view other) { return arguments.OnCommandLine(other); });
    if (overridden || arguments.OnCommandLine(flag.name)) continue;
    if (auto complaint = WhyInvalid(flag.type, found->second)) {
      return Refused(
          fmt::format("invalid value \"{}\" for {}: {}", found->second, name, *complaint));
    }
    arguments.Set(flag, found->second);
  }
  std::string begin = std::string(prefix) + "_";
  for (const Command& command : root.children) {
    for (std::string_view variable : command.variables) known.insert(begin + std::string(variable));
  }
  for (const auto& [name, value] : environment) {
    if (name.starts_with(begin) && !known.contains(name)) {
      warnings.push_back(fmt::format("unrecognized environment variable {}", name));
    }
  }
  return absl::OkStatus();
}

std::string FlagTable(const std::vector<Flag>& flags) {
  return cli::Help({.options = OptionsOf(flags)});
}

std::string Help(const Arguments& arguments) {
  const Command& command = *arguments.command;
  const std::string name = FullName(arguments);
  std::string help = fmt::format("{}\n", command.summary);
  if (!command.text.empty()) help += fmt::format("\n{}\n", command.text);
  help += fmt::format("\nUsage:\n  {}{} [flags]{}{}\n", name,
                      command.children.empty() ? "" : " <command>",
                      command.arguments.empty() ? "" : " ", command.arguments);
  cli::Syntax syntax = SyntaxOf(command, {});
  syntax.options = OptionsOf(WithHelp(arguments.flags));
  help += cli::Help(syntax);
  if (!command.children.empty()) {
    help += fmt::format("\nRun `{} <command> --help` for help on a command.\n", name);
  }
  return help + "Run `kvctl options` for the flags that all commands accept.\n";
}

}  // namespace kv::kvctl
