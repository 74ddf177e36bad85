#include "client/kvctl/cli/arguments.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <utility>

#include "client/kvctl/cli/terminal.h"

namespace kv::kvctl {
namespace {

std::optional<int64_t> ParseInt(std::string_view text) {
  if (text.starts_with('+')) text.remove_prefix(1);
  return ParseNumber<int64_t>(text);
}

void Store(std::string_view text, bool& to) { to = ParseBool(text).value_or(false); }
void Store(std::string_view text, int64_t& to) { to = ParseInt(text).value_or(0); }
void Store(std::string_view text, std::string& to) { to = text; }
void Store(std::string_view text, std::vector<std::string>& to) { to = SplitAtCommas(text); }
void Store(std::string_view text, absl::Duration& to) {
  to = ParseDuration(text).value_or(absl::ZeroDuration());
}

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

std::vector<Flag> WithHelp(std::vector<Flag> flags) {
  flags.emplace_back("help", &Options::help, "show this help", "", 'h');
  return flags;
}

// Returns a name such as "kvctl member add".
std::string FullName(const Arguments& arguments) {
  return std::string(ProgramName()) + (arguments.path.empty() ? "" : " " + arguments.path);
}

// Returns the names that begin with `word`. If there are none, returns the most similar names.
template <typename Named>
std::vector<std::string_view> SimilarNames(const std::vector<Named>& all, std::string_view word) {
  size_t least = word.size() <= 4 ? 1 : 2;
  std::vector<std::string_view> similar;
  for (const Named& each : all) {
    if (word.empty() || word.size() > each.name.size() + least) continue;
    const size_t distance =
        each.name.starts_with(word) ? 0 : EditDistance(each.name, word, /*swap_cost=*/1);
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
      : arguments.path.empty() ? fmt::format("see `{} --help`", ProgramName())
                               : fmt::format("available commands: {}", fmt::join(all, ", "));
  return InvalidArgument("unknown command \"{}\" for \"{}\"; {}", word, FullName(arguments), help);
}

absl::Status UnknownFlag(const Arguments& arguments, const std::vector<Flag>& known,
                         const std::string& word) {
  if (!word.starts_with("--")) {
    return InvalidArgument(
        "unknown shorthand flag: '{}' in {}; put `--` before a key or value that begins "
        "with a dash",
        word[1], word);
  }
  const std::string flag = word.substr(0, word.find('='));
  if (std::ranges::count(arguments.flags, flag.substr(2), &Flag::name) > 0) {
    return InvalidArgument("unknown flag: {}; write it after `{}`", flag, FullName(arguments));
  }
  if (const auto meant = SimilarNames(known, flag.substr(2)); !meant.empty()) {
    return InvalidArgument("unknown flag: {}; did you mean --{}?", flag,
                           fmt::join(meant, " or --"));
  }
  return InvalidArgument("unknown flag: {}; see `{} --help` and `kvctl options`", flag,
                         FullName(arguments));
}

}  // namespace

absl::Status Flag::Check(const std::string& text, std::string_view source,
                         std::string_view noun) const {
  const auto use = [&](std::string_view form) {
    return InvalidArgument("invalid {} \"{}\" for {}: use {}", noun, text, source, form);
  };
  if (type == cli::Type::kBool && !ParseBool(text)) return use("true or false");
  if (type == cli::Type::kInt && !ParseInt(text)) return use("a whole number");
  if (type != cli::Type::kDuration || ParseDuration(text)) return absl::OkStatus();
  return use("a number with a unit, for example 500ms, 5s or 1m");
}

Arguments::Setting Arguments::Find(Field field) const {
  const auto found = std::ranges::find(settings_, field, &Setting::field);
  return found == settings_.end() ? Setting{field, "", Source::kDefault} : *found;
}

bool Arguments::Overrides(Field field, Source source) const {
  constexpr std::pair<Field, Field> kReplacedBy[] = {
      {&Options::password, &Options::password_file},
      {&Options::password_file, &Options::password_command},
      {&Options::token_file, &Options::user},
      {&Options::auth_jwt_token, &Options::token_file},
      {&Options::discovery_srv, &Options::endpoints}};
  for (const auto& [weaker, stronger] : kReplacedBy) {
    if (weaker == field && Overrides(stronger, source)) return true;
  }
  return Find(field).source >= source;
}

void Arguments::Set(Field field, std::string_view text, Source source) {
  std::erase_if(settings_, [&](const Setting& old) { return old.field == field; });
  std::string& kept = settings_.emplace_back(Setting{field, std::string(text), source}).text;
  // etcdctl accepts endpoints in double quotes, which `docker run --env-file` does not remove.
  if (field == Field(&Options::endpoints)) std::erase(kept, '"');
  std::visit([&](auto member) { Store(kept, this->*member); }, field);
}

void MoveCommandToFront(const Command& root, const std::vector<Flag>& global,
                        std::vector<std::string>& words) {
  std::vector<Flag> known = WithHelp(global);
  const Command* command = &root;
  auto front = words.begin();
  bool is_value = false;
  for (auto word = front; word != words.end() && *word != "--"; ++word) {
    if (std::exchange(is_value, false)) continue;
    if (word->starts_with('-')) {
      const bool is_long = word->starts_with("--");
      const auto flag = is_long ? std::ranges::find(known, word->substr(2), &Flag::name)
                                : std::ranges::find(known, word->back(), &Flag::letter);
      is_value = (is_long ? word->find('=') == word->npos : word->size() == 2) &&
                 (flag == known.end() || flag->type != cli::Type::kBool);
      continue;
    }
    command = FindChild(*command, *word);
    if (command == nullptr) return;
    known.insert(known.end(), command->flags.begin(), command->flags.end());
    std::rotate(front++, word, word + 1);
  }
}

absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words) {
  std::vector<Flag> flags = WithHelp(global);
  Arguments arguments;
  arguments.command = &root;
  cli::Parsed parsed;
  for (std::span left(words);; left = left.subspan(1)) {
    if (!arguments.separator) cli::ReadFlags({flags.begin(), flags.end()}, left, parsed);
    if (left.empty()) break;
    if (left[0] == "--" && !arguments.separator && !parsed.unknown_flag) {
      arguments.separator = arguments.rest.size();
    } else if (arguments.command->children.empty()) {
      arguments.rest.push_back(left[0]);
    } else if (const Command* child = FindChild(*arguments.command, left[0])) {
      arguments.command = child;
      arguments.path += fmt::format("{}{}", arguments.path.empty() ? "" : " ", child->name);
      arguments.flags.insert(arguments.flags.end(), child->flags.begin(), child->flags.end());
      flags.insert(flags.end(), child->flags.begin(), child->flags.end());
    } else {
      if (parsed.unknown_flag) break;  // The word may be the value of the unknown flag.
      return UnknownCommand(arguments, left[0]);
    }
  }
  if (parsed.unknown_flag) return UnknownFlag(arguments, flags, *parsed.unknown_flag);
  if (parsed.lacks_value) return InvalidArgument("flag needs an argument: " + *parsed.lacks_value);
  for (const Flag& flag : flags) {
    if (!flag.fallback.empty()) arguments.Set(flag.field, flag.fallback, Source::kDefault);
  }
  for (const auto& [name, value] : parsed.values) {
    const Flag& flag = *std::ranges::find(flags, name, &Flag::name);
    RETURN_IF_ERROR(flag.Check(value, fmt::format("\"--{}\"", name), "argument"));
    const bool appends = flag.type == cli::Type::kList && arguments.Given(flag.field);
    arguments.Set(flag.field, appends ? arguments.TextOf(flag.field) + "," + value : value);
  }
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
    if (arguments.Overrides(flag.field, Source::kCommandLine)) continue;
    RETURN_IF_ERROR(flag.Check(found->second, name));
    arguments.Set(flag.field, found->second, Source::kEnvironment);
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

std::string FlagTable(std::vector<Flag> flags) {
  const auto title = [](const Flag& flag) {
    constexpr const char* kTypeNames[] = {"", " int", " string", " strings", " duration"};
    const std::string letter = flag.letter == 0 ? "" : fmt::format("-{},", flag.letter);
    return fmt::format("{:4}--{}{}", letter, flag.name, kTypeNames[flag.field.index()]);
  };
  std::ranges::sort(flags, {}, &Flag::name);
  size_t width = 0;
  for (const Flag& flag : flags) width = std::max(width, title(flag).size());
  std::string table = "\nFlags:\n";
  for (const Flag& flag : flags) {
    const char* quote = flag.type == cli::Type::kString ? "\"" : "";
    table += fmt::format("  {:{}}   {}", title(flag), width, flag.help);
    if (!flag.fallback.empty()) table += fmt::format(" (default {0}{1}{0})", quote, flag.fallback);
    table += '\n';
  }
  return table + '\n';
}

std::string Help(const Arguments& arguments) {
  const Command& command = *arguments.command;
  const std::string name = FullName(arguments);
  std::string help = fmt::format("{}\n", command.summary);
  if (!command.text.empty()) help += fmt::format("\n{}\n", command.text);
  help += fmt::format("\nUsage:\n  {}{} [flags]{}{}\n", name,
                      command.children.empty() ? "" : " <command>",
                      command.arguments.empty() ? "" : " ", command.arguments);
  size_t width = 0;
  for (const Command& child : command.children) width = std::max(width, child.name.size());
  std::vector<std::pair<std::string_view, std::string>> lines;
  for (const Command& child : command.children) {
    lines.emplace_back(child.group, fmt::format("  {:{}}  {}\n", child.name, width, child.summary));
  }
  help += cli::UnderHeadings(lines) + FlagTable(WithHelp(arguments.flags));
  if (!command.children.empty()) {
    help += fmt::format("Run `{} <command> --help` for help on a command.\n", name);
  }
  return help + "Run `kvctl options` for the flags that all commands accept.\n";
}

}  // namespace kv::kvctl
