#include "client/kvctl/cli/arguments.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <utility>

#include "base/byte_size.h"
#include "client/kvctl/cli/etcd_quirks.h"

namespace kv::kvctl {
namespace {

std::optional<int64_t> ParseInt(std::string_view text) {
  if (text.starts_with('+')) text.remove_prefix(1);
  return ParseNumber<int64_t>(text);
}

void Store(std::string_view text, bool& to) { to = ParseBool(text).value_or(false); }
void Store(std::string_view text, int64_t& to) {
  // Flag::Check allows units only for sizes.
  to = ParseInt(text).value_or(ParseBytes(text).value_or(0));
}
void Store(std::string_view text, std::string& to) { to = text; }
void Store(std::string_view text, std::vector<std::string>& to) { to = SplitAtCommas(text); }
void Store(std::string_view text, absl::Duration& to) {
  to = ParseDuration(text).value_or(absl::ZeroDuration());
}
template <typename Value>
void Store(std::string_view text, std::optional<Value>& to) {
  Store(text, to.emplace());
}

}  // namespace

std::vector<Flag> WithHelp(std::vector<Flag> flags) {
  flags.emplace_back("help", &Globals::help, "show this help", "", 'h');
  return flags;
}

Command UnsupportedEtcdctlCommand(std::string_view name) {
  return {.name = name,
          .hidden = true,
          .unsupported =
              Quirks().etcd_commands
                  ? "this etcdctl is kvd's kvctl; use etcd's own etcdctl, which works with kvd"
                  : "use etcd's own etcdctl, which works with kvd"};
}

std::string FullName(const Arguments& arguments) {
  return std::string(ProgramName()) + (arguments.path.empty() ? "" : " " + arguments.path);
}

Handler WithUsageCheck(Handler handler) {
  handler.call = [call = handler.call](const Arguments& arguments) -> Outcome {
    const std::string_view usage = arguments.command->arguments;
    const auto is_optional = [](const std::string& word) { return word.starts_with('['); };
    // Each <word> in the usage line is required, and each [word] is optional.
    const auto extra = std::ssize(arguments.rest) - std::ranges::count(usage, '<');
    if (extra >= 0 && extra <= std::ranges::count_if(Split(usage, ' '), is_optional)) {
      return call(arguments);
    }
    return InvalidArgument("{} expects {}", arguments.path, usage.empty() ? "no arguments" : usage);
  };
  return handler;
}

absl::Status CheckNoExtraArguments(const Arguments& arguments) {
  const std::string_view usage = arguments.command->arguments;
  if (usage.find("...") != std::string_view::npos) return absl::OkStatus();
  size_t allowed = 0;
  int depth = 0;  // Brackets can be nested, as in <name[:password]>.
  for (const char c : usage) {
    if (c == '<' || c == '[') {
      if (depth == 0) ++allowed;
      ++depth;
    }
    if (c == '>' || c == ']') --depth;
  }
  if (arguments.rest.size() <= allowed) return absl::OkStatus();
  // Don't repeat the extra argument, because it may be part of a password.
  if (allowed == 0) return InvalidArgument("{} expects no arguments", arguments.path);
  return InvalidArgument(
      "{} expects {}, but got {} arguments; quote an argument that contains spaces", arguments.path,
      usage, arguments.rest.size());
}

absl::Status Flag::Check(const std::string& text, std::string_view source,
                         std::string_view noun) const {
  const auto use = [&](std::string_view form) {
    return InvalidArgument("invalid {} \"{}\" for {}: use {}", noun, text, source, form);
  };
  if (type == cli::Type::kBool && !ParseBool(text)) return use("true or false");
  if (type == cli::Type::kInt && !ParseInt(text)) {
    if (!name.ends_with("-bytes") || Quirks().plain_numbers) return use("a whole number");
    if (!ParseBytes(text)) return use("a size, for example 500, 10k or 2Mi");
  }
  if (type != cli::Type::kDuration || ParseDuration(text)) return absl::OkStatus();
  return use("a number with a unit, for example 500ms, 5s or 1m");
}

Arguments::Setting Arguments::Find(Field field) const {
  const auto found = std::ranges::find(settings_, field, &Setting::field);
  return found == settings_.end() ? Setting{field, "", Source::kDefault} : *found;
}

bool Arguments::Overrides(Field field, Source source) const {
  constexpr std::pair<Field, Field> kSupersededBy[] = {
      {&Globals::password, &Globals::password_file},
      {&Globals::password_file, &Globals::password_command},
      {&Globals::token_file, &Globals::user},
      {&Globals::auth_jwt_token, &Globals::token_file},
      {&Globals::discovery_srv, &Globals::endpoints}};
  for (const auto& [weaker, stronger] : kSupersededBy) {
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
  // This has one entry for each alternative of Target, in the same order.
  constexpr cli::Type kTypes[] = {kBool, kInt, kString, kList, kDuration, kBool, kInt, kString};
  return kTypes[target.index()];
}

void Arguments::FillFrom(const Arguments& given) {
  for (size_t i = 0; i < targets_.size(); ++i) {
    const auto store = [setting = given.Find(flags[i].field)](auto* target) {
      // A std::optional field stays empty unless the user has set its flag.
      constexpr bool kIsOptional = requires { target->has_value(); };
      if (!kIsOptional || setting.source != Source::kDefault) Store(setting.text, *target);
    };
    std::visit(store, targets_[i]);
  }
  // Copy only the Arguments base class, which leaves the derived struct's fields as set above.
  *this = given;
}

absl::Status AddEnvironment(const Command& root, const std::vector<Flag>& global,
                            const Variables& environment, std::string_view prefix,
                            Arguments& arguments, std::vector<std::string>& warnings) {
  std::vector<Flag> inherited = global;
  inherited.insert(inherited.end(), arguments.inherited.begin(), arguments.inherited.end());
  std::set<std::string> known;
  for (const Flag& flag : inherited) {
    std::string name = EnvVariableName(prefix, flag.name);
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
    if (!flag.default_string.empty()) {
      table += fmt::format(" (default {0}{1}{0})", quote, flag.default_string);
    }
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
  for (const Command& child : command.children) {
    if (!child.hidden) width = std::max(width, child.name.size());
  }
  std::vector<std::pair<std::string_view, std::string>> lines;
  for (const Command& child : command.children) {
    if (child.hidden) continue;
    lines.emplace_back(child.group, fmt::format("  {:{}}  {}\n", child.name, width, child.summary));
  }
  help += cli::UnderHeadings(lines) + FlagTable(WithHelp(arguments.flags));
  if (!command.children.empty()) {
    help += fmt::format("Run `{} <command> --help` for help on a command.\n", name);
  }
  return help + "Run `kvctl options` for the flags that all commands accept.\n";
}

}  // namespace kv::kvctl
