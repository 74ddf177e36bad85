#include "client/kvctl/cli/parser.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <CLI/CLI.hpp>  // Only this file includes CLI11, because it is slow to compile.
#include <algorithm>
#include <map>
#include <set>
#include <span>
#include <utility>

#include "absl/strings/ascii.h"
#include "client/kvctl/cli/etcd_quirks.h"

namespace kv::kvctl {
namespace {

bool LooksLikeFlag(std::string_view word) { return word.size() > 1 && word[0] == '-'; }

// This byte is appended to any word with punctuation, so that CLI11 takes the word literally.
// Otherwise `--flag=` would take the next word as its value, `[a,b]` would be split, `[[aa]]`
// unescaped and `{}` dropped, `++` would end a subcommand, and `a.b` would name a nested one.
constexpr char kGuard = '\0';
// Short flags get this byte instead of kGuard. CLI11 reads the value of `-w=json` as "=json", and
// this byte tells Unguarded to strip the `=`.
constexpr char kShortFlagGuard = '\1';

// Appends a guard byte to `word` if it contains punctuation that CLI11 could interpret.
std::string Guarded(const std::string& word) {
  const bool is_short_flag =
      LooksLikeFlag(word) && absl::ascii_isalpha(static_cast<unsigned char>(word[1]));
  // A second dash counts as punctuation in short flags, or CLI11 would read `-y-hex` as `-y --hex`.
  const auto is_plain = [is_short_flag](unsigned char c) {
    return absl::ascii_isalnum(c) || (c == '-' && !is_short_flag);
  };
  if (std::all_of(word.begin() + (is_short_flag ? 1 : 0), word.end(), is_plain)) return word;
  return word + (is_short_flag ? kShortFlagGuard : kGuard);
}

// Undoes Guarded for a word or a flag value that CLI11 hands back.
std::string Unguarded(std::string text) {
  if (text.ends_with(kShortFlagGuard) && text.starts_with('=')) text.erase(0, 1);
  if (text.ends_with(kShortFlagGuard) || text.ends_with(kGuard)) text.pop_back();
  return text;
}

// Returns the subcommand that `word` names or abbreviates, or null.
const Command* FindChild(const Command& parent, std::string_view word) {
  for (const Command& child : parent.children) {
    if (child.name == word) return &child;
  }
  const Command* found = nullptr;
  for (const Command& child : parent.children) {
    if (!child.name.starts_with(word) || word.empty()) continue;
    if (found != nullptr) return nullptr;
    found = &child;
  }
  return found;
}

// Returns the flag for "--name" or "-n", and nothing for other words such as "--name=value".
std::optional<Flag> FindFlag(const std::vector<Flag>& flags, std::string_view word) {
  for (const Flag& flag : flags) {
    const bool matches = word.starts_with("--") ? word.substr(2) == flag.name
                                                : word.size() == 2 && word[1] == flag.letter;
    if (matches) return flag;
  }
  return std::nullopt;
}

std::vector<Flag> AcceptedFlags(const std::vector<Flag>& global, const Arguments& arguments) {
  std::vector<Flag> flags = WithHelp(global);
  flags.insert(flags.end(), arguments.flags.begin(), arguments.flags.end());
  return flags;
}

// Makes `child`, a subcommand of the current command, the command of `arguments`.
void Descend(const Command& child, Arguments& arguments) {
  arguments.command = &child;
  arguments.path += fmt::format("{}{}", arguments.path.empty() ? "" : " ", child.name);
  arguments.inherited = arguments.flags;
  for (const auto* flags : {&child.run.flags, &child.flags}) {
    for (const Flag& flag : *flags) {
      // A command redeclares a parent's flag in order to read it. Don't add that flag twice.
      if (std::ranges::count(arguments.inherited, flag.name, &Flag::name) > 0) continue;
      arguments.flags.push_back(flag);
    }
  }
}

// Returns the names that begin with `word`. If there are none, returns the most similar names.
std::vector<std::string_view> SimilarNames(const std::vector<std::string_view>& names,
                                           std::string_view word) {
  // The edit distance to match or beat. It starts at the number of typos to tolerate.
  size_t least = word.size() <= 4 ? 1 : 2;
  std::vector<std::string_view> similar;
  for (const std::string_view name : names) {
    if (word.empty() || word.size() > name.size() + least) continue;
    const size_t distance = name.starts_with(word) ? 0 : EditDistance(name, word, /*swap_cost=*/1);
    if (distance < least) similar.clear();
    if (distance <= least) similar.push_back(name);
    least = std::min(least, distance);
  }
  return similar;
}

// Commands of redis-cli, consul and kubectl that users may try, each with the kvctl command to
// suggest. Suggestions spell out their flags, because a plain put would overwrite the value.
constexpr std::pair<std::string_view, std::string_view> kGuessedCommands[] = {
    {"create", "`put KEY VALUE --if-absent`"},
    {"setnx", "`put KEY VALUE --if-absent`"},
    {"setex", "`put KEY VALUE --ttl 30s`"},
    {"cas", "`put KEY VALUE --if-mod-revision N`"},
    {"expire", "`put KEY --ignore-value --ttl 30s`"},
    {"persist", "`put KEY --ignore-value`"},
    {"count", "`get PREFIX --prefix --count-only`"},
    {"mget", "`get PREFIX --prefix`"},
    {"describe", "`get KEY -w table`"},
    {"cat", "get"},
    {"exists", "get"},
    {"dump", "export"},
    {"subscribe", "watch"},
    {"ping", "status"},
    {"info", "status"},
    {"health", "status"}};

absl::Status UnknownCommand(const Arguments& arguments, const std::string& word) {
  if (arguments.separator == size_t{0}) {
    return InvalidArgument("expected a command for \"{}\" before `--`", FullName(arguments));
  }
  std::vector<std::string_view> all;
  std::vector<std::string_view> suggestions;
  for (const Command& command : arguments.command->children) {
    if (command.hidden) continue;
    all.push_back(command.name);
    if (std::ranges::count(command.suggested_for, word) > 0) suggestions = {command.name};
  }
  for (const auto& [guess, equivalent] : kGuessedCommands) {
    if (guess == word && arguments.path.empty() && !Quirks().terse_errors) {
      suggestions = {equivalent};
    }
  }
  if (suggestions.empty()) suggestions = SimilarNames(all, word);
  std::string help;
  if (!suggestions.empty()) {
    help = fmt::format("did you mean {}?", fmt::join(suggestions, " or "));
  } else if (arguments.path.empty() || all.empty()) {
    help = fmt::format("see `{} --help`", ProgramName());
  } else {
    help = fmt::format("available commands: {}", fmt::join(all, ", "));
  }
  return InvalidArgument("unknown command \"{}\" for \"{}\"; {}", word, FullName(arguments), help);
}

// Flags of redis-cli, consul and kubectl, each with its equivalent in kvctl.
constexpr std::pair<std::string_view, std::string_view> kGuessedFlags[] = {
    {"--recurse", "prefix"},   {"--recursive", "prefix"}, {"--cas", "if-mod-revision"},
    {"--nx", "if-absent"},     {"--ex", "ttl"},           {"--expire", "ttl"},
    {"--output", "write-out"}, {"--format", "write-out"}, {"--json", "write-out"},
    {"--force", "yes"},        {"--host", "endpoints"},   {"--port", "endpoints"},
    {"--server", "endpoints"}};

// Returns the name in `accepted` that the user meant by `flag`: either the same name, or its
// equivalent in kGuessedFlags ("prefix" for "--recurse").
std::optional<std::string_view> FlagMeantBy(std::string_view flag,
                                            const std::vector<std::string_view>& accepted) {
  std::string_view wanted = flag.substr(2);
  for (const auto& [guess, name] : kGuessedFlags) {
    if (guess == flag) wanted = name;
  }
  const auto found = std::ranges::find(accepted, wanted);
  if (found == accepted.end()) return std::nullopt;
  return *found;
}

absl::Status UnknownFlag(const Arguments& arguments, const std::vector<Flag>& global,
                         const std::string& word) {
  std::vector<std::string_view> all;
  for (const Flag& accepted : AcceptedFlags(global, arguments)) all.push_back(accepted.name);
  const std::string flag = word.substr(0, word.find('='));
  if (!word.starts_with("--")) {
    // Go programs such as consul take long flags with a single dash.
    if (const auto meant = FlagMeantBy("-" + flag, all); meant && !Quirks().terse_errors) {
      return InvalidArgument("unknown flag: {}; did you mean --{}?", flag, *meant);
    }
    return InvalidArgument(
        "unknown shorthand flag: '{}' in {}; put `--` before a key or value that begins "
        "with a dash",
        word[1], word);
  }
  // The command does have this flag, so the user must have put it before the command's name.
  if (FindFlag(arguments.flags, flag)) {
    return InvalidArgument("unknown flag: {}; put it after `{}`", flag, FullName(arguments));
  }
  std::vector<std::string_view> suggestions = SimilarNames(all, flag.substr(2));
  if (const auto meant = FlagMeantBy(flag, all); meant && !Quirks().terse_errors) {
    suggestions = {*meant};
  }
  if (!suggestions.empty()) {
    return InvalidArgument("unknown flag: {}; did you mean --{}?", flag,
                           fmt::join(suggestions, " or --"));
  }
  return InvalidArgument("unknown flag: {}; see `{} --help` and `kvctl options`", flag,
                         FullName(arguments));
}

// Runs CLI11 on one command line. It reads as much as it can, and keeps any error for Check().
class Parser {
 public:
  Parser(const Command& root, const std::vector<Flag>& global,
         const std::vector<std::string>& words)
      : global_(global), words_(words) {
    // Subcommands inherit these settings. Disable CLI11's help flag and let it accept unknown
    // words, because kvctl prints its own help pages and errors.
    app_.fallthrough()->allow_extras()->require_subcommand(0, 1)->set_help_flag();
    arguments_.root = arguments_.command = &root;
    Define(app_, WithHelp(global));
    // CLI11 reads `-y=false` as `-y -=false`. Define a fake option `-=` that passes its value to
    // the previous flag.
    app_.add_option("-=")->trigger_on_parse()->each([this](const std::string& value) {
      if (value.ends_with(kShortFlagGuard)) {
        arguments_.Set(last_flag_->field, "", Source::kDefault);  // Undoes the bare `-y`.
        return SetFlag(*last_flag_, Unguarded('=' + value));
      }
      error_.Update(UnknownFlag(arguments_, global_, "-=" + Unguarded(value)));
    });

    std::vector<std::string> line;  // CLI11 expects the words in reverse order.
    std::transform(words.rbegin(), words.rend(), std::back_inserter(line), Guarded);
    try {
      app_.parse(std::move(line));
    } catch (const CLI::ArgumentMismatch&) {
      // The last word is a flag that lacks its value. In `-yw`, that flag is `-w`.
      const std::string& last = words.back();
      awaited_ = FindFlag(AcceptedFlags(global, arguments_),
                          last.starts_with("--") ? last : std::string{'-', last.back()});
      error_.Update(InvalidArgument("flag needs an argument: {}", last));
    } catch (const CLI::ParseError& failure) {
      error_.Update(InvalidArgument("{}", failure.what()));
    }
    for (const std::string& word : positionals_->results()) {
      arguments_.rest.push_back(Unguarded(word));
    }
    for (const std::string& word : app_.remaining(/*recurse=*/true)) {
      if (word == "--") {
        arguments_.separator = ArgumentsBeforeSeparator();
      } else if (word.starts_with("--") && word.ends_with(kShortFlagGuard)) {
        // The user wrote something like `-y-hex`, and CLI11 split it into `-y` and `--hex`.
        error_.Update(
            InvalidArgument("unknown shorthand flag: '-' in {}", Unguarded(word.substr(1))));
      } else {
        unknown_flags_.push_back(Unguarded(word));
      }
    }
  }

  const Arguments& arguments() const { return arguments_; }
  const std::optional<Flag>& awaited() const { return awaited_; }

  absl::Status Check() const {
    if (const std::string_view advice = arguments_.command->unsupported; !advice.empty()) {
      return InvalidArgument("the command \"{}\" is not supported: {}", arguments_.path, advice);
    }
    // Report an unknown flag first, because its value may have been taken for a command.
    if (!unknown_flags_.empty()) return UnknownFlag(arguments_, global_, unknown_flags_[0]);
    RETURN_IF_ERROR(error_);
    const std::vector<std::string>& rest = arguments_.rest;
    for (size_t i = 0; i < rest.size(); ++i) {
      // CLI11 accepts `-5` and `---x` as arguments. Reject them as unknown flags, as etcdctl does.
      if (i < arguments_.separator.value_or(rest.size()) && LooksLikeFlag(rest[i])) {
        return UnknownFlag(arguments_, global_, rest[i]);
      }
      if (!arguments_.command->children.empty()) return UnknownCommand(arguments_, rest[i]);
    }
    return absl::OkStatus();
  }

 private:
  // Adds the current command's options and positionals to `app`, and the subcommands that the line
  // mentions. Defining all commands up front would slow down every start.
  void Define(CLI::App& app, std::span<const Flag> flags) {
    for (const Flag& flag : flags) AddOption(app, flag);

    // Accept any number of arguments, because each command checks the count itself to match
    // etcdctl's exit codes. The minimum is huge as well, because once CLI11 has enough arguments,
    // it treats `--` as the end of the subcommand.
    constexpr int kUnlimited = 100'000'000;
    // Each level of subcommands needs its own name for this option.
    const std::string name = fmt::format("arguments{}", depth_++);
    positionals_ = app.add_option(name)->expected(kUnlimited, kUnlimited)->take_all();
    const Command& command = *arguments_.command;
    app.positionals_at_end(!command.children.empty());  // Stop at an unknown command.

    std::map<const Command*, std::set<std::string>> mentioned;
    for (const std::string& word : words_) {
      if (const Command* child = FindChild(command, word)) mentioned[child].insert(word);
    }
    for (const auto& [child, spellings] : mentioned) AddSubcommand(app, *child, spellings);
  }

  void AddSubcommand(CLI::App& app, const Command& child, const std::set<std::string>& spellings) {
    CLI::App* subcommand = app.add_subcommand(std::string(child.name));
    // CLI11 2.1 doesn't match prefixes, so each abbreviation on the line becomes an alias.
    for (const std::string& spelling : spellings) {
      if (spelling != child.name) subcommand->alias(spelling);
    }
    subcommand->preparse_callback([this, subcommand, &child](size_t) {
      Descend(child, arguments_);
      Define(*subcommand, std::span(arguments_.flags).subspan(arguments_.inherited.size()));
    });
  }

  void AddOption(CLI::App& app, const Flag& flag) {
    if (!flag.default_string.empty()) {
      arguments_.Set(flag.field, flag.default_string, Source::kDefault);
    }
    std::string names = fmt::format("--{}", flag.name);
    if (flag.letter != 0) names += fmt::format(",-{}", flag.letter);
    if (flag.name == "write-out" && !Quirks().etcd_commands) names += ",-o";  // As in kubectl.
    CLI::Option* option =
        flag.type == cli::Type::kBool ? app.add_flag(names) : app.add_option(names);
    option->trigger_on_parse()->each([this, flag](const std::string& value) {
      last_flag_ = flag;
      SetFlag(flag, Unguarded(value));
    });
  }

  // Repeating a list flag appends to it. A global flag takes its last value, so that users can
  // override the flags of a shell alias. A command's own flag must not drop a value.
  void SetFlag(const Flag& flag, const std::string& value) {
    error_.Update(flag.Check(value, fmt::format("\"--{}\"", flag.name), "argument"));
    const bool is_number = flag.type == cli::Type::kInt || flag.type == cli::Type::kDuration;
    if (is_number && value.find('-') != value.npos && !Quirks().lenient_arguments) {
      error_.Update(InvalidArgument("--{} must not be negative", flag.name));
    }
    const bool appends = flag.type == cli::Type::kList && arguments_.Given(flag.field);
    const bool is_own = std::holds_alternative<std::string_view>(flag.field);
    if (is_own && !appends && !Quirks().lenient_arguments && arguments_.Given(flag.field) &&
        arguments_.TextOf(flag.field) != value) {
      error_.Update(InvalidArgument("--{} is given twice, but takes only one value", flag.name));
    }
    arguments_.Set(flag.field, appends ? arguments_.TextOf(flag.field) + "," + value : value);
  }

  // CLI11 reports that it saw `--`, but not where. All words after it are arguments, so compare the
  // command line and the arguments from the back: they first differ at the `--`.
  size_t ArgumentsBeforeSeparator() const {
    const std::vector<std::string>& rest = arguments_.rest;
    const auto first_after =
        std::mismatch(rest.rbegin(), rest.rend(), words_.rbegin(), words_.rend()).first;
    return static_cast<size_t>(rest.rend() - first_after);
  }

  const std::vector<Flag>& global_;
  const std::vector<std::string>& words_;
  CLI::App app_;
  CLI::Option* positionals_ = nullptr;  // The arguments of the innermost command so far.
  int depth_ = 0;
  std::optional<Flag> last_flag_;
  Arguments arguments_;
  std::optional<Flag> awaited_;
  std::vector<std::string> unknown_flags_;
  absl::Status error_;  // The first invalid or missing value.
};

}  // namespace

absl::StatusOr<Arguments> Parse(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words) {
  const Parser parser(root, global, words);
  RETURN_IF_ERROR(parser.Check());
  return parser.arguments();
}

PartialLine ParsePartial(const Command& root, const std::vector<Flag>& global,
                         const std::vector<std::string>& words) {
  const Parser parser(root, global, words);
  return {.arguments = parser.arguments(),
          .accepted = AcceptedFlags(global, parser.arguments()),
          .awaited = parser.awaited()};
}

void MoveCommandToFront(const Command& root, const std::vector<Flag>& global,
                        std::vector<std::string>& words) {
  Arguments found;
  found.command = &root;
  auto front = words.begin();
  bool next_is_value = false;
  for (auto word = front; word != words.end() && *word != "--"; ++word) {
    if (next_is_value) {
      next_is_value = false;
      continue;
    }
    if (word->starts_with('-')) {
      const std::optional<Flag> flag = FindFlag(AcceptedFlags(global, found), *word);
      const bool lacks_inline_value =
          word->starts_with("--") ? word->find('=') == word->npos : word->size() == 2;
      next_is_value = lacks_inline_value && (!flag || flag->type != cli::Type::kBool);
      continue;
    }
    const Command* child = FindChild(*found.command, *word);
    if (child == nullptr) return;
    Descend(*child, found);
    std::rotate(front++, word, word + 1);
  }
}

}  // namespace kv::kvctl
