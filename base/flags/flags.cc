#include "base/flags/flags.h"

#include <fmt/format.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <map>
#include <memory>
#include <span>

#include "absl/strings/str_replace.h"

namespace kv::cli {
namespace {

constexpr char kData[] = "DATA";  // The positional option that takes all data.

bool LooksLikeFlag(std::string_view word) { return word.size() > 1 && word.starts_with('-'); }

// Replaces values and data by placeholders while CLI11 parses. It would drop `++`, split `[a,b]`,
// and take the next word as the value of `--flag=`.
class Placeholders {
 public:
  std::string Protect(const std::string& word) {
    const bool may_be_command = word.find_first_not_of("abcdefghijklmnopqrstuvwxyz-") == word.npos;
    if (!LooksLikeFlag(word)) return may_be_command && !word.empty() ? word : Hide(word);
    const size_t equals = word.find('=');
    if (word.find('\0') < equals) return Hide(word);  // It could be mistaken for a placeholder.
    const bool is_long = word.starts_with("--");
    if (equals == word.npos || (!is_long && equals != 2)) return word;
    // CLI11 does not know -w=json, so each letter also has a long name that nobody types: --w@.
    std::string flag = is_long ? word.substr(0, equals + 1) : fmt::format("--{}@=", word[1]);
    flag += Hide(word.substr(equals + 1));
    hidden_[flag] = word;  // It may turn out to be the value of the flag before it.
    return flag;
  }

  std::string Restore(const std::string& text) const {
    const auto found = hidden_.find(text);
    return found == hidden_.end() ? text : found->second;
  }

 private:
  std::string Hide(const std::string& text) {
    return hidden_.emplace('\0' + std::to_string(hidden_.size()), text).first->first;
  }

  std::map<std::string, std::string> hidden_;
};

void Declare(const Syntax& syntax, CLI::App& app) {
  app.set_help_flag();  // The programs have their own rules for --help.
  // Flags of parents are accepted. Parsing ends at an unknown command.
  app.fallthrough()->require_subcommand(0, 1)->allow_extras()->prefix_command();
  for (const Option& option : syntax.options) {
    std::string names = fmt::format("--{}", option.name);
    if (option.letter != 0) names += fmt::format(",-{0},--{0}@", option.letter);
    CLI::Option* added =
        option.takes == Takes::kNothing ? app.add_flag(names) : app.add_option(names);
    if (option.takes == Takes::kOptionalValue) added->expected(0, 1)->default_str("true");
    added->take_all()->type_name(option.label)->description(option.help);
    added->group(std::string(option.group));
  }
  for (const Syntax& command : syntax.commands) {
    CLI::App* added = app.add_subcommand(std::string(command.name), std::string(command.summary));
    for (const std::string& alias : command.aliases) added->alias(alias);
    Declare(command, *added->group(std::string(command.group)));
  }
  if (syntax.commands.empty()) app.add_option(kData)->expected(0, -1)->allow_extra_args();
}

// In `arguments`, `--` occurs only as the value of a flag.
Parsed ParseBeforeSeparator(CLI::App& app, std::span<const std::string> arguments) {
  Placeholders placeholders;
  std::vector<std::string> reversed;
  for (auto at = arguments.rbegin(); at != arguments.rend(); ++at) {
    reversed.push_back(placeholders.Protect(*at));
  }
  Parsed parsed;
  try {
    app.parse(reversed);
  } catch (const CLI::ArgumentMismatch&) {
    parsed.lacks_value = arguments.back();  // A flag takes any word that follows it.
  }
  const auto add_word = [&](const std::string& text) {
    std::string word = placeholders.Restore(text);
    if (!LooksLikeFlag(word)) return parsed.words.push_back(std::move(word));
    if (!parsed.unknown_flag) parsed.unknown_flag = word;  // CLI11 takes -5 for data.
  };
  for (const CLI::App* at = &app;; at = at->get_subcommands().front()) {
    if (at != &app) parsed.words.push_back(at->get_name());
    for (const CLI::Option* option : at->get_options()) {
      for (const std::string& text : option->results()) {
        if (option->get_positional()) {
          add_word(text);
        } else {
          parsed.flags.emplace_back(option->get_lnames().front(), placeholders.Restore(text));
        }
      }
    }
    if (at->get_subcommands().empty()) break;
  }
  if (const std::vector<std::string> left = app.remaining(true); !left.empty()) add_word(left[0]);
  return parsed;
}

// The layout of etcdctl's help. CLI11's own layout differs between its releases.
class Layout : public CLI::Formatter {
 public:
  explicit Layout(const CLI::App& app) {
    for (const CLI::Option* option : app.get_options()) {
      if (option->nonpositional()) flags_ = std::max(flags_, Title(option, "    ").size());
    }
    for (const CLI::App* command : app.get_subcommands({})) {
      commands_ = std::max(commands_, command->get_name().size());
    }
  }

  std::string make_help(const CLI::App* app, std::string, CLI::AppFormatMode mode) const override {
    return absl::StrReplaceAll(make_subcommands(app, mode) + make_groups(app, mode),
                               {{"\n\n\n", "\n\n"}});
  }

  std::string make_subcommand(const CLI::App* command) const override {
    return fmt::format("  {:{}}  {}\n", command->get_name(), commands_, command->get_description());
  }

  std::string make_option(const CLI::Option* option, bool) const override {
    const std::string& help = option->get_description();
    if (flags_ > kColumnMax) return fmt::format("  {}\n      {}\n", Title(option, ""), help);
    return fmt::format("  {:{}}   {}\n", Title(option, "    "), flags_, help);
  }

 private:
  static constexpr size_t kColumnMax = 50;

  static std::string Title(const CLI::Option* option, const std::string& no_letter) {
    const std::vector<std::string>& letters = option->get_snames();
    const std::string label = option->get_type_name();
    return fmt::format("{}--{}{}{}", letters.empty() ? no_letter : "-" + letters[0] + ", ",
                       option->get_lnames().front(), label.empty() ? "" : " ", label);
  }

  // The widths of the first column.
  size_t flags_ = 0;
  size_t commands_ = 0;
};

}  // namespace

Parsed Parse(const Syntax& syntax, const std::vector<std::string>& arguments) {
  CLI::App app;
  Declare(syntax, app);
  // CLI11 does not see `--`, because it would leave the command there and forget the position.
  for (auto end = arguments.begin();; ++end) {
    end = std::find(end, arguments.end(), "--");
    Parsed parsed = ParseBeforeSeparator(app, {arguments.begin(), end});
    if (end == arguments.end() || parsed.unknown_flag) return parsed;
    if (parsed.lacks_value) continue;  // This `--` is the value.
    parsed.separator = parsed.words.size();
    parsed.words.insert(parsed.words.end(), end + 1, arguments.end());
    return parsed;
  }
}

std::string Help(const Syntax& syntax) {
  CLI::App app;
  Declare(syntax, app);
  return app.formatter(std::make_shared<Layout>(app))->help();
}

}  // namespace kv::cli
