#include "client/kvctl/cli/completion.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/quoting.h"

namespace kv::kvctl {
namespace {

// The parser state at the cursor: the current command, and the flags that it accepts.
class Position {
 public:
  Position(const Command& root, const std::vector<Flag>& global) : at_(&root) { Allow(global); }

  void Pass(std::string_view word) {
    if (awaited_ != nullptr) {
      awaited_ = nullptr;
    } else if (word == "--") {
      data_only_ = true;
    } else if (word.starts_with('-') && !data_only_) {
      const Flag* flag = Named(word);
      if (flag != nullptr && flag->type != cli::Type::kBool) awaited_ = flag;
    } else if (at_->children.empty()) {
      has_argument_ = true;
    } else if (!data_only_) {
      Enter(word);
    }
  }

  bool data_only() const { return data_only_; }

  // Returns the kind of name that the user is typing, and the offset of that name in `begun`.
  std::optional<std::pair<Noun, size_t>> NounOf(std::string_view begun) const {
    constexpr std::string_view kContextFlag = "--context=";
    if (awaited_ != nullptr) {
      if (awaited_->field == Field(&Options::context)) return {{Noun::kContext, 0}};
    } else if (begun.starts_with('-') && !data_only_) {
      if (begun.starts_with(kContextFlag)) return {{Noun::kContext, kContextFlag.size()}};
    } else if (!has_argument_ && !at_->arguments.empty()) {
      const std::string_view name =
          at_->arguments.substr(1, at_->arguments.find_first_of(">]") - 1);
      if (name == "key" || name == "prefix") return {{Noun::kKey, 0}};
      if (name == "member") return {{Noun::kMember, 0}};
      if (name == "context") return {{Noun::kContext, 0}};
    }
    return std::nullopt;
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

  // Finds the flag for "--name" or "-n". Returns null for other words, such as "--name=value".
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
  const Flag* awaited_ = nullptr;  // The flag whose value is the next word.
  bool has_argument_ = false;
  bool data_only_ = false;  // True after "--".
};

constexpr std::string_view kBash = R"bash(# bash completion for kvctl
_kvctl() {
  # bash splits words at = and :, so put them together again. It replaces only the last piece.
  local words=() word i glue='' piece=${COMP_WORDS[COMP_CWORD]}
  for word in "${COMP_WORDS[@]:1:COMP_CWORD}"; do
    if [[ $glue || ( $word =~ ^[=:]+$ && ${#words[@]} -gt 0 ) ]]; then words[-1]+=$word; else words+=("$word"); fi
    if [[ $word =~ ^[=:]+$ ]]; then glue=1; else glue=''; fi
  done
  [[ $glue ]] && piece=''
  local kept=${words[-1]%"$piece"} quoted=''
  local open="^('[^']*|\"[^\"]*)\$"
  [[ ${words[-1]} =~ $open ]] && quoted=${words[-1]:0:1}
  # Remove backslashes (which read does without -r) or quotes, as the shell will.
  for i in "${!words[@]}"; do
    word=${words[i]}
    if [[ $word == *\\* ]]; then IFS= read word <<<"$word"; else word=${word//[\'\"]/}; fi
    words[i]=$word
  done
  COMPREPLY=()
  while IFS=$'\t' read -r word _; do
    word=${word#"${kept//\\/}"}
    # A key comes from a stranger, and must not become a command.
    case $quoted in
      '') printf -v word %q "$word" ;;
      \') [[ $word == *\'* ]] && continue ;;
      \") [[ $word == *[\"\$\`\\!]* ]] && continue ;;
    esac
    COMPREPLY+=("$word")
  done < <("${COMP_WORDS[0]}" __complete "${words[@]}" 2>/dev/null)
  if [[ ${COMPREPLY[0]-} == */ ]]; then compopt -o nospace 2>/dev/null; fi
}
complete -o default -F _kvctl kvctl
)bash";

constexpr std::string_view kZsh = R"(#compdef kvctl
_kvctl() {
  local line
  local -a found folders
  "${words[1]}" __complete "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null | while IFS= read -r line; do
    if [[ $line == */ && $line != *$'\t'* ]]; then folders+=("$line"); continue; fi
    line=${${line//\\/\\\\}//:/\\:}
    found+=("${line/$'\t'/:}")
  done
  (( $#found + $#folders )) || { _files; return; }
  compadd -S '' -a folders
  _describe kvctl found
  return 0
}
# The completion system loads this file and expects completions at once; `source` only registers it.
if [[ ${funcstack[1]} == _kvctl ]]; then _kvctl "$@"; else compdef _kvctl kvctl; fi
)";

constexpr std::string_view kFish = R"(# fish completion for kvctl
function __kvctl_complete
  set -l words (commandline -opc)
  set -l current (commandline -ct | string unescape)
  set -g __kvctl_found ($words[1] __complete $words[2..-1] "$current" 2>/dev/null)
  test -n "$__kvctl_found"
end
complete -c kvctl -n __kvctl_complete -f -a '$__kvctl_found'
)";

}  // namespace

std::vector<Candidate> Complete(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words, const NameLookup& lookup) {
  Position position(root, global);
  if (words.empty()) return position.Offer("");
  for (size_t i = 0; i + 1 < words.size(); ++i) position.Pass(words[i]);
  const auto noun = position.NounOf(words.back());
  if (!noun || !lookup) return position.Offer(words.back());
  const std::string begun = words.back().substr(noun->second);
  std::vector<Candidate> offered;
  for (const std::string& name : lookup(noun->first, {words.begin(), words.end() - 1}, begun)) {
    const bool typable = Visible(name) == name && name.find_first_of("\n\t") == std::string::npos;
    const bool is_flag = name.starts_with('-') && !position.data_only();
    if (typable && !is_flag && name.starts_with(begun))
      offered.push_back({words.back().substr(0, noun->second) + name});
  }
  return offered;
}

std::string_view CompletionScript(std::string_view shell) {
  if (shell == "bash") return kBash;
  if (shell == "zsh") return kZsh;
  if (shell == "fish") return kFish;
  return {};
}

}  // namespace kv::kvctl
