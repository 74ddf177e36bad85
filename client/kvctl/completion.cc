#include "client/kvctl/completion.h"

#include <algorithm>

namespace kv::kvctl {
namespace {

// Follows the words before the cursor to the command and flags that they name.
class Position {
 public:
  Position(const Command& root, const std::vector<Flag>& global) : at_(&root) { Allow(global); }

  void Pass(std::string_view word) {
    if (awaited_ != nullptr) {
      // bash splits --flag=value into three words.
      if (word != "=") awaited_ = nullptr;
    } else if (word == "--") {
      data_only_ = true;
    } else if (word.starts_with('-') && !data_only_) {
      const Flag* flag = Named(word);
      if (flag != nullptr && flag->type != FlagType::kBool) awaited_ = flag;
    } else if (!data_only_) {
      Enter(word);
    }
  }

  std::vector<Candidate> Offer(std::string_view begun) const {
    std::vector<Candidate> offered;
    auto offer = [&](std::string word, std::string_view help) {
      if (word.starts_with(begun)) offered.push_back({std::move(word), help});
    };
    if (awaited_ != nullptr) {
      for (std::string_view choice : awaited_->choices) offer(std::string(choice), {});
    } else if (size_t equals = begun.find('='); begun.starts_with("--") && equals != begun.npos) {
      const Flag* flag = Named(begun.substr(0, equals));
      if (flag == nullptr) return {};
      for (std::string_view choice : flag->choices) {
        offer(std::string(begun.substr(0, equals + 1)) + std::string(choice), {});
      }
    } else if (begun.starts_with('-') && !data_only_) {
      for (const Flag* flag : allowed_) offer("--" + std::string(flag->name), flag->help);
      offer("--help", "show help for the command");
    } else if (!data_only_) {
      for (const Command& child : at_->children) offer(std::string(child.name), child.summary);
    }
    return offered;
  }

 private:
  void Allow(const std::vector<Flag>& flags) {
    for (const Flag& flag : flags) allowed_.push_back(&flag);
  }

  void Enter(std::string_view name) {
    for (const Command& child : at_->children) {
      if (child.name != name) continue;
      at_ = &child;
      Allow(child.flags);
      return;
    }
  }

  // The flag "--name" or "-n"; nullptr if it is unknown or contains its value.
  const Flag* Named(std::string_view word) const {
    auto found = std::find_if(allowed_.begin(), allowed_.end(), [&](const Flag* flag) {
      return word.starts_with("--")
                 ? word.substr(2) == flag->name
                 : word.size() == 2 && flag->letter != 0 && word[1] == flag->letter;
    });
    return found == allowed_.end() ? nullptr : *found;
  }

  const Command* at_;
  std::vector<const Flag*> allowed_;
  const Flag* awaited_ = nullptr;  // The next word is its value.
  bool data_only_ = false;         // After "--".
};

constexpr std::string_view kBash = R"(# bash completion for kvctl
_kvctl() {
  local IFS=$'\n' current=${COMP_WORDS[COMP_CWORD]#=}
  COMPREPLY=($("${COMP_WORDS[0]}" __complete "${COMP_WORDS[@]:1:COMP_CWORD-1}" "$current" 2>/dev/null | cut -f 1))
}
complete -o default -F _kvctl kvctl
)";

constexpr std::string_view kZsh = R"(#compdef kvctl
_kvctl() {
  local line
  local -a found
  "${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null | while IFS= read -r line; do
    line=${line//:/\\:}
    found+=("${line/$'\t'/:}")
  done
  if (( $#found )); then _describe kvctl found; else _files; fi
}
# The completion system loads this file and expects completions at once; `source` only registers it.
if [[ ${funcstack[1]} == _kvctl ]]; then _kvctl "$@"; else compdef _kvctl kvctl; fi
)";

constexpr std::string_view kFish = R"(# fish completion for kvctl
function __kvctl_complete
  set -l words (commandline -opc)
  set -l current (commandline -ct)
  set -g __kvctl_found ($words[1] __complete $words[2..-1] "$current" 2>/dev/null)
  test -n "$__kvctl_found"
end
complete -c kvctl -n __kvctl_complete -f -a '$__kvctl_found'
)";

}  // namespace

std::vector<Candidate> Complete(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words) {
  Position position(root, global);
  if (words.empty()) return position.Offer("");
  for (size_t i = 0; i + 1 < words.size(); ++i) position.Pass(words[i]);
  return position.Offer(words.back());
}

std::string_view CompletionScript(std::string_view shell) {
  if (shell == "bash") return kBash;
  if (shell == "zsh") return kZsh;
  if (shell == "fish") return kFish;
  return {};
}

}  // namespace kv::kvctl
