#include "client/kvctl/cli/arguments.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <CLI/CLI.hpp>  // Only this file includes CLI11, because it is slow to compile.
#include <algorithm>
#include <set>
#include <span>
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
template <typename Value>
void Store(std::string_view text, std::optional<Value>& to) {
  Store(text, to.emplace());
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
  flags.emplace_back("help", &Globals::help, "show this help", "", 'h');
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

// Removes the switches before the last flag in a group of short flags: `-yw` becomes `-w`.
std::string LastOfGroup(const Scanner& scanner, std::string word) {
  while (word.size() > 2) {
    const Flag* first = scanner.Named(word.substr(0, 2));
    if (first == nullptr || first->type != cli::Type::kBool) break;
    word.erase(1, 1);
  }
  return word;
}

// Each value passes CLI11 with this mark before it. Otherwise CLI11 would unescape `[[aa]]`, and
// take the next word as the value of `--flag=`.
constexpr char kValueMark = '=';

// Marks the value in `--flag=value` and `-f=value`.
std::string WithMarkedValue(const Scanner& scanner, const std::string& word) {
  const size_t equals = word.find('=');
  const Flag* flag = scanner.Named(word.substr(0, equals));
  if (equals == word.npos || flag == nullptr) return word;
  return fmt::format("--{}={}{}", flag->name, kValueMark, word.substr(equals + 1));
}

// Adds options that store their values in `arguments`, and the first invalid one in `error`.
void AddOptions(CLI::App& app, std::span<const Flag> flags, Arguments& arguments,
                absl::Status& error) {
  for (const Flag& flag : flags) {
    if (!flag.fallback.empty()) arguments.Set(flag.field, flag.fallback, Source::kDefault);
    std::string names = fmt::format("--{}", flag.name);
    if (flag.letter != 0) names += fmt::format(",-{}", flag.letter);
    CLI::Option* option =
        flag.type == cli::Type::kBool ? app.add_flag(names) : app.add_option(names);
    option->take_all()->each([flag, &arguments, &error](std::string value) {
      if (value.starts_with(kValueMark)) value.erase(0, 1);
      error.Update(flag.Check(value, fmt::format("\"--{}\"", flag.name), "argument"));
      const bool appends = flag.type == cli::Type::kList && arguments.Given(flag.field);
      arguments.Set(flag.field, appends ? arguments.TextOf(flag.field) + "," + value : value);
    });
  }
}

}  // namespace

Handler CheckingUsage(Handler handler) {
  handler.call = [call = handler.call](const Arguments& arguments) -> Outcome {
    const std::string_view usage = arguments.command->arguments;
    const auto is_optional = [](const std::string& word) { return word.starts_with('['); };
    const auto extra = std::ssize(arguments.rest) - std::ranges::count(usage, '<');
    if (extra >= 0 && extra <= std::ranges::count_if(Split(usage, ' '), is_optional))
      return call(arguments);
    return InvalidArgument("{} expects {}", arguments.path, usage.empty() ? "no arguments" : usage);
  };
  return handler;
}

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
      {&Globals::password, &Globals::password_file},
      {&Globals::password_file, &Globals::password_command},
      {&Globals::token_file, &Globals::user},
      {&Globals::auth_jwt_token, &Globals::token_file},
      {&Globals::discovery_srv, &Globals::endpoints}};
  for (const auto& [weaker, stronger] : kReplacedBy) {
    if (weaker == field && Overrides(stronger, source)) return true;
  }
  return Find(field).source >= source;
}

void Arguments::Set(Field field, std::string_view text, Source source) {
  std::erase_if(settings_, [&](const Setting& old) { return old.field == field; });
  std::string& kept = settings_.emplace_back(Setting{field, std::string(text), source}).text;
  // etcdctl accepts endpoints in double quotes, which `docker run --env-file` does not remove.
  if (field == Field(&Globals::endpoints)) std::erase(kept, '"');
  const auto store = [&](auto member) {
    if constexpr (std::is_member_pointer_v<decltype(member)>) Store(kept, this->*member);
  };
  std::visit(store, field);
}

cli::Type Arguments::TypeOf(Target target) {
  using enum cli::Type;
  constexpr cli::Type kTypes[] = {kBool, kInt, kString, kList, kDuration, kBool, kInt, kString};
  return kTypes[target.index()];
}

void Arguments::FillFrom(const Arguments& given) {
  for (size_t i = 0; i < targets_.size(); ++i) {
    const auto store = [setting = given.Find(flags[i].field)](auto* target) {
      constexpr bool kIsOptional = requires { target->has_value(); };
      if (!kIsOptional || setting.source != Source::kDefault) Store(setting.text, *target);
    };
    std::visit(store, targets_[i]);
  }
  *this = given;
}

Scanner::Scanner(const Command& root, const std::vector<Flag>& global) : known(WithHelp(global)) {
  arguments.command = &root;
}

Scanner::Word Scanner::Read(const std::string& word) {
  if (std::exchange(awaited, nullptr) != nullptr) return Word::kValue;
  if (!arguments.separator && word == "--") {
    arguments.separator = arguments.rest.size();
    return Word::kData;
  }
  if (!arguments.separator && word.size() > 1 && word[0] == '-') {
    const Flag* flag = Named(LastOfGroup(*this, word));
    if (flag != nullptr && flag->type != cli::Type::kBool) awaited = flag;
    return Word::kFlag;
  }
  if (arguments.command->children.empty()) {
    arguments.rest.push_back(word);
    return Word::kData;
  }
  const Command* child = FindChild(*arguments.command, word);
  if (child == nullptr) return Word::kUnknownCommand;
  arguments.command = child;
  arguments.path += fmt::format("{}{}", arguments.path.empty() ? "" : " ", child->name);
  arguments.inherited = arguments.flags;
  for (const auto* flags : {&child->run.flags, &child->flags}) {
    for (const Flag& flag : *flags) {
      // A command binds the flag of its parent again, to read it.
      if (std::ranges::count(arguments.inherited, flag.name, &Flag::name) > 0) continue;
      arguments.flags.push_back(flag);
      known.push_back(flag);
    }
  }
  return Word::kCommand;
}

const Flag* Scanner::Named(std::string_view word) const {
  const auto found = std::ranges::find_if(known, [word](const Flag& flag) {
    return word.starts_with("--") ? word.substr(2) == flag.name
                                  : word.size() == 2 && flag.letter != 0 && word[1] == flag.letter;
  });
  return found == known.end() ? nullptr : &*found;
}

void MoveCommandToFront(const Command& root, const std::vector<Flag>& global,
                        std::vector<std::string>& words) {
  Scanner scanner(root, global);
  auto front = words.begin();
  bool is_value = false;
  for (auto word = front; word != words.end() && *word != "--"; ++word) {
    if (std::exchange(is_value, false)) continue;
    if (word->starts_with('-')) {
      const Flag* flag = scanner.Named(*word);
      is_value = (word->starts_with("--") ? word->find('=') == word->npos : word->size() == 2) &&
                 (flag == nullptr || flag->type != cli::Type::kBool);
      continue;
    }
    if (scanner.Read(*word) != Scanner::Word::kCommand) return;
    std::rotate(front++, word, word + 1);
  }
}

absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words) {
  Scanner scanner(root, global);
  Arguments& arguments = scanner.arguments;
  absl::Status error;
  CLI::App app;
  app.fallthrough()->allow_extras()->set_help_flag();  // kvctl has its own errors and help pages.
  AddOptions(app, scanner.known, arguments, error);
  // CLI11 gets the commands and flags, but no data, because it gives `++`, `[a,b]` and `--` other
  // meanings than etcdctl does. Only the chosen commands are added, which keeps the start fast.
  CLI::App* command = &app;
  std::vector<std::string> line;
  for (auto word = words.begin(); word != words.end() && error.ok(); ++word) {
    const Scanner::Word kind = scanner.Read(*word);
    if (kind == Scanner::Word::kCommand) {
      command = command->add_subcommand(line.emplace_back(arguments.command->name));
      AddOptions(*command, std::span(arguments.flags).subspan(arguments.inherited.size()),
                 arguments, error);
    } else if (kind == Scanner::Word::kUnknownCommand) {
      error = UnknownCommand(arguments, *word);
    } else if (kind == Scanner::Word::kFlag) {
      // CLI11 would read `-y-user` as `-y --user`.
      if (!word->starts_with("--") && LastOfGroup(scanner, *word).starts_with("--"))
        return InvalidArgument("unknown shorthand flag: '-' in {}", *word);
      line.push_back(WithMarkedValue(scanner, *word));
    } else if (kind == Scanner::Word::kValue) {
      line.push_back(kValueMark + *word);
    }
  }
  try {
    app.parse(std::vector(line.rbegin(), line.rend()));  // CLI11 reads from the back.
  } catch (const CLI::ParseError& failure) {
    error = InvalidArgument(scanner.awaited != nullptr ? "flag needs an argument: " + words.back()
                                                       : failure.what());
  }
  // Report an unknown flag first, because its value may have been taken for a command.
  const std::vector<std::string> unknown = app.remaining(/*recurse=*/true);
  if (!unknown.empty()) return UnknownFlag(arguments, scanner.known, unknown[0]);
  RETURN_IF_ERROR(error);
  return arguments;
}

absl::Status AddEnvironment(const Command& root, const std::vector<Flag>& global,
                            const Variables& environment, std::string_view prefix,
                            Arguments& arguments, std::vector<std::string>& warnings) {
  std::vector<Flag> inherited = global;
  inherited.insert(inherited.end(), arguments.inherited.begin(), arguments.inherited.end());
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
    return fmt::format("{:4}--{}{}", letter, flag.name, kTypeNames[static_cast<int>(flag.type)]);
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
