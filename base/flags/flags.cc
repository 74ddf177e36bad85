#include "base/flags/flags.h"

#include <CLI/CLI.hpp>  // Only this file includes CLI11, because it is slow to compile.
#include <map>
#include <set>

namespace kv::cli {
namespace {

bool LooksLikeFlag(std::string_view word) {
  return word.size() > 1 && word[0] == '-' && word != "--";
}

// Parses flags with CLI11, one argument at a time. It extracts values itself (except for `-wjson`),
// because CLI11 would unescape `[[aa]]`, keep the `=` of `-w=json`, and take the next argument as
// the value of `--flag=`.
class Reader {
 public:
  Reader(const std::vector<Flag>& flags, Parsed& parsed) : parsed_(parsed) {
    app_.allow_extras()->set_help_flag();  // The programs have their own rules for --help.
    for (const Flag& flag : flags) {
      std::string names = fmt::format("--{}", flag.name);
      if (flag.letter != 0) names += fmt::format(",-{}", flag.letter);
      flags_[flag.type == Type::kBool ? app_.add_flag(names) : app_.add_option(names)] = &flag;
    }
  }

  // Parses the flag `word`. Returns true if it consumed `next` (may be null) as the flag's value.
  bool Read(const std::string& word, const std::string* next) {
    const bool is_long = word.starts_with("--");
    if (const size_t equals = word.find('='); is_long ? equals != word.npos : equals == 2) {
      const Flag* flag = flags_[app_.get_option_no_throw(word.substr(0, equals))];
      if (flag != nullptr) parsed_.values.emplace_back(flag->name, word.substr(equals + 1));
      if (flag == nullptr && !parsed_.unknown_flag) parsed_.unknown_flag = word;
      return false;
    }
    const Flag* waiting = nullptr;
    try {
      app_.parse(std::vector{word});
    } catch (const CLI::ArgumentMismatch&) {
      waiting = flags_[app_.get_option_no_throw(is_long ? word : std::string{'-', word.back()})];
    }
    for (const CLI::Option* option : app_.get_options()) {
      if (!option->empty()) parsed_.values.emplace_back(flags_[option]->name, option->results()[0]);
    }
    const std::vector<std::string> unknown = app_.remaining();
    if (!unknown.empty() && !parsed_.unknown_flag) parsed_.unknown_flag = unknown[0];
    if (waiting == nullptr) return false;
    const bool optional = waiting->type == Type::kOptional;
    const bool has_value =
        next != nullptr && !(optional && next->size() > 1 && next->starts_with('-'));
    if (!has_value && !optional) parsed_.lacks_value = word;
    parsed_.values.emplace_back(waiting->name, has_value ? *next : "true");
    return has_value;
  }

 private:
  CLI::App app_;
  std::map<const CLI::Option*, const Flag*> flags_;
  Parsed& parsed_;
};

}  // namespace

void ReadFlags(const std::vector<Flag>& flags, std::span<const std::string>& words,
               Parsed& parsed) {
  std::optional<Reader> reader;
  while (!words.empty() && LooksLikeFlag(words[0])) {
    if (!reader) reader.emplace(flags, parsed);
    words = words.subspan(reader->Read(words[0], words.size() > 1 ? &words[1] : nullptr) ? 2 : 1);
  }
}

std::string UnderHeadings(const std::vector<std::pair<std::string_view, std::string>>& entries) {
  std::string page;
  std::set<std::string_view> printed;
  for (const auto& first : entries) {
    if (!printed.insert(first.first).second) continue;
    page += fmt::format("\n{}:\n", first.first);
    for (const auto& [heading, text] : entries) {
      if (heading == first.first) page += text;
    }
  }
  return page;
}

}  // namespace kv::cli
