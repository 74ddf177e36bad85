#include "client/kvctl/arguments.h"

#include <fmt/format.h>

#include <algorithm>
#include <optional>
#include <set>

namespace kv::kvctl {
namespace {

std::optional<int64_t> ParseInt(std::string_view text) {
  if (text.starts_with('+')) text.remove_prefix(1);
  return ParseNumber<int64_t>(text);
}

// Returns the expected form if `text` is not a valid value of this type.
std::optional<std::string> WhyInvalid(FlagType type, const std::string& text) {
  absl::Duration duration;
  switch (type) {
    case FlagType::kBool:
      if (!ParseBool(text)) return "use true or false";
      break;
    case FlagType::kInt:
      if (!ParseInt(text)) return "use a whole number";
      break;
    case FlagType::kDuration:
      if (!absl::ParseDuration(text, &duration)) {
        return "use a number with a unit, for example 500ms, 5s or 1m";
      }
      break;
    case FlagType::kString:
    case FlagType::kStrings:
      break;
  }
  return std::nullopt;
}

std::string Fallback(const Flag& flag) {
  if (!flag.fallback.empty()) return std::string(flag.fallback);
  switch (flag.type) {
    case FlagType::kBool:
      return "false";
    case FlagType::kInt:
      return "0";
    case FlagType::kDuration:
      return "0s";
    default:
      return "";
  }
}

std::string_view TypeName(FlagType type) {
  switch (type) {
    case FlagType::kBool:
      return "";
    case FlagType::kInt:
      return "int";
    case FlagType::kString:
      return "string";
    case FlagType::kStrings:
      return "strings";
    case FlagType::kDuration:
      return "duration";
  }
  return "";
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

// The commands from the root's child down to the one at `path`.
std::vector<const Command*> CommandChain(const Command& root, std::string_view path) {
  std::vector<const Command*> chain;
  const Command* at = &root;
  while (!path.empty()) {
    size_t space = path.find(' ');
    std::string_view name = path.substr(0, space);
    path = space == std::string_view::npos ? "" : path.substr(space + 1);
    at = FindChild(*at, name);
    if (at == nullptr) break;
    chain.push_back(at);
  }
  return chain;
}

}  // namespace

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

// Parses the words of a command line in one pass.
class Parser {
 public:
  Parser(const Command& root, const std::vector<Flag>& global) : global_(global) {
    arguments_.command = &root;
    Allow(global_);
    Allow(root.flags);
  }

  absl::StatusOr<Arguments> Run(const std::vector<std::string>& words) {
    bool data_only = false;
    for (size_t i = 0; i < words.size(); ++i) {
      const std::string& word = words[i];
      absl::Status status;
      if (data_only || word.size() < 2 || word[0] != '-') {
        status = Word(word);
      } else if (word == "--") {
        data_only = true;
        arguments_.separator = arguments_.rest.size();
      } else if (word.starts_with("--")) {
        status = Long(words, i);
      } else {
        status = Letters(words, i);
      }
      if (!status.ok()) return status;
    }
    return std::move(arguments_);
  }

  static void Set(Arguments& arguments, const Flag& flag, std::string value) {
    std::string name(flag.name);
    // A list flag may be given several times.
    if (flag.type == FlagType::kStrings && arguments.Given(name)) {
      value = arguments.values_[name] + "," + value;
    }
    arguments.values_[name] = std::move(value);
    arguments.given_[name] = true;
  }

 private:
  void Allow(const std::vector<Flag>& flags) {
    for (const Flag& flag : flags) {
      allowed_.push_back(&flag);
      arguments_.values_.emplace(std::string(flag.name), Fallback(flag));
    }
  }

  absl::Status Word(const std::string& word) {
    const Command& at = *arguments_.command;
    if (at.children.empty()) {
      arguments_.rest.push_back(word);
      return absl::OkStatus();
    }
    const Command* child = FindChild(at, word);
    if (child == nullptr) return Unknown(word);
    arguments_.command = child;
    arguments_.path += (arguments_.path.empty() ? "" : " ") + std::string(child->name);
    Allow(child->flags);
    return absl::OkStatus();
  }

  absl::Status Unknown(const std::string& word) const {
    std::string known;
    for (const Command& child : arguments_.command->children) {
      known += (known.empty() ? "" : ", ") + std::string(child.name);
    }
    return Refused(fmt::format("unknown command \"{}\" for \"kvctl{}{}\"; available commands: {}",
                               word, arguments_.path.empty() ? "" : " ", arguments_.path, known));
  }

  std::string SeeHelp() const {
    return fmt::format("see `kvctl {}{}--help` and `kvctl options`", arguments_.path,
                       arguments_.path.empty() ? "" : " ");
  }

  absl::Status Long(const std::vector<std::string>& words, size_t& i) {
    std::string_view body = std::string_view(words[i]).substr(2);
    size_t equals = body.find('=');
    std::string_view name = body.substr(0, equals);
    if (name == "help" && equals == std::string_view::npos) {
      arguments_.help = true;
      return absl::OkStatus();
    }
    const Flag* flag = nullptr;
    for (const Flag* candidate : allowed_) {
      if (candidate->name == name) flag = candidate;
    }
    if (flag == nullptr) return Refused(fmt::format("unknown flag: --{}; {}", name, SeeHelp()));
    if (equals != std::string_view::npos) return Take(*flag, std::string(body.substr(equals + 1)));
    if (flag->type == FlagType::kBool) return Take(*flag, "true");
    if (i + 1 >= words.size()) return Refused(fmt::format("flag needs an argument: --{}", name));
    return Take(*flag, words[++i]);
  }

  absl::Status Letters(const std::vector<std::string>& words, size_t& i) {
    std::string_view letters = std::string_view(words[i]).substr(1);
    while (!letters.empty()) {
      char letter = letters[0];
      letters.remove_prefix(1);
      if (letter == 'h') {
        arguments_.help = true;
        continue;
      }
      const Flag* flag = nullptr;
      for (const Flag* candidate : allowed_) {
        if (candidate->letter != 0 && candidate->letter == letter) flag = candidate;
      }
      if (flag == nullptr) {
        return Refused(fmt::format(
            "unknown shorthand flag: '{}' in {}; put `--` before a key or value that begins "
            "with a dash",
            letter, words[i]));
      }
      if (flag->type == FlagType::kBool && !letters.starts_with('=')) {
        if (absl::Status status = Take(*flag, "true"); !status.ok()) return status;
        continue;
      }
      if (letters.starts_with('=')) letters.remove_prefix(1);
      if (!letters.empty()) return Take(*flag, std::string(letters));
      if (i + 1 >= words.size()) {
        return Refused(fmt::format("flag needs an argument: '{}' in {}", letter, words[i]));
      }
      return Take(*flag, words[++i]);
    }
    return absl::OkStatus();
  }

  absl::Status Take(const Flag& flag, std::string value) {
    if (auto complaint = WhyInvalid(flag.type, value)) {
      return Refused(
          fmt::format("invalid argument \"{}\" for \"--{}\": {}", value, flag.name, *complaint));
    }
    Set(arguments_, flag, std::move(value));
    return absl::OkStatus();
  }

  const std::vector<Flag>& global_;
  std::vector<const Flag*> allowed_;
  Arguments arguments_;
};

absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words) {
  return Parser(root, global).Run(words);
}

absl::Status AddEnvironment(const Command& root, const std::vector<Flag>& global,
                            const Variables& environment, std::string_view prefix,
                            Arguments& arguments, std::vector<std::string>& warnings) {
  std::vector<Flag> inherited = global;
  std::vector<const Command*> chain = CommandChain(root, arguments.path);
  for (size_t i = 0; i + 1 < chain.size(); ++i) {
    inherited.insert(inherited.end(), chain[i]->flags.begin(), chain[i]->flags.end());
  }
  const Arguments on_command_line = arguments;
  std::set<std::string> known;
  for (const Flag& flag : inherited) {
    std::string name = VariableOf(prefix, flag.name);
    known.insert(name);
    auto found = environment.find(name);
    if (found == environment.end() || found->second.empty()) continue;
    const bool overridden = std::ranges::any_of(
        flag.overridden_by, [&](std::string_view other) { return on_command_line.Given(other); });
    if (overridden || on_command_line.Given(flag.name)) continue;
    if (auto complaint = WhyInvalid(flag.type, found->second)) {
      return Refused(
          fmt::format("invalid value \"{}\" for {}: {}", found->second, name, *complaint));
    }
    Parser::Set(arguments, flag, found->second);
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
  std::vector<Flag> sorted = flags;
  std::sort(sorted.begin(), sorted.end(),
            [](const Flag& a, const Flag& b) { return a.name < b.name; });
  std::vector<std::string> left;
  size_t width = 0;
  for (const Flag& flag : sorted) {
    std::string text = flag.letter != 0 ? fmt::format("  -{}, --{}", flag.letter, flag.name)
                                        : fmt::format("      --{}", flag.name);
    if (flag.type != FlagType::kBool) text += fmt::format(" {}", TypeName(flag.type));
    width = std::max(width, text.size());
    left.push_back(std::move(text));
  }
  std::string table;
  for (size_t i = 0; i < sorted.size(); ++i) {
    const Flag& flag = sorted[i];
    std::string fallback;
    if (!flag.fallback.empty()) {
      bool quoted = flag.type == FlagType::kString;
      fallback = quoted ? fmt::format(" (default \"{}\")", flag.fallback)
                        : fmt::format(" (default {})", flag.fallback);
    }
    table += fmt::format("{:<{}}   {}{}\n", left[i], width, flag.help, fallback);
  }
  return table;
}

std::string Help(const Command& root, const std::vector<Flag>& global, const Arguments& arguments) {
  const Command& command = *arguments.command;
  std::string help = fmt::format("{}\n", command.summary);
  if (!command.text.empty()) help += fmt::format("\n{}\n", command.text);
  std::string name = "kvctl" + (arguments.path.empty() ? "" : " " + arguments.path);
  help += fmt::format("\nUsage:\n  {}{}{}\n", name,
                      command.children.empty() ? " [flags]" : " <command> [flags]",
                      command.arguments.empty() ? "" : " " + std::string(command.arguments));

  std::vector<std::string_view> groups;
  size_t width = 0;
  for (const Command& child : command.children) {
    width = std::max(width, child.name.size());
    if (std::find(groups.begin(), groups.end(), child.group) == groups.end()) {
      groups.push_back(child.group);
    }
  }
  for (std::string_view group : groups) {
    help += fmt::format("\n{}:\n", group.empty() ? "Commands" : group);
    for (const Command& child : command.children) {
      if (child.group != group) continue;
      help += fmt::format("  {:<{}}  {}\n", child.name, width, child.summary);
    }
  }

  std::vector<Flag> flags;
  for (const Command* at : CommandChain(root, arguments.path)) {
    flags.insert(flags.end(), at->flags.begin(), at->flags.end());
  }
  flags.push_back({.name = "help", .letter = 'h', .help = "show this help"});
  help += "\nFlags:\n" + FlagTable(flags);
  if (!command.children.empty()) {
    help += fmt::format("\nRun `{} <command> --help` for help on a command.\n", name);
  }
  if (!global.empty()) {
    help += "Run `kvctl options` for the flags that all commands accept.\n";
  }
  return help;
}

}  // namespace kv::kvctl
