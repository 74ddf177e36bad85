#include "client/kvctl/app/completion.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <optional>
#include <utility>

#include "base/descriptor.h"
#include "base/quoting.h"
#include "client/kvctl/app/root.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

using Names = std::vector<std::string>;

constexpr size_t kCompletedKeysMax = 200;
constexpr int64_t kCompletionPageKeys = 50;
constexpr std::chrono::seconds kKeyCompletionTimeout(2);
constexpr unsigned kCompletionSecondsMax = 8;  // After this time, SIGALRM kills the process.
constexpr client::CallOptions kCompletionCall{
    .timeout = absl::Seconds(2), .attempt_timeout = absl::Seconds(1), .diagnose = false};

// Opens a session with the flags typed so far, without printing warnings or prompting.
absl::StatusOr<Session> OpenSilently(const std::vector<std::string>& words) {
  // Detach from the terminal, so that neither kvctl nor a --password-command can prompt.
  const Descriptor terminal(open("/dev/tty", O_RDONLY | O_CLOEXEC));
  if (getsid(0) != getpid()) ioctl(terminal.get(), TIOCNOTTY);
  alarm(kCompletionSecondsMax);
  ASSIGN_OR_RETURN(Arguments arguments, Parse(Root(), GlobalFlags(), words));
  RETURN_IF_ERROR(AddKvctlVariables(arguments, /*warn=*/[](std::string_view) {}));
  arguments.Set(&Globals::dial_timeout, "500ms");
  return Session::Open(arguments);
}

// Lists the keys with the prefix `begun` like a directory: each is cut after the next '/'.
Names NextLevelOfKeys(const Session& session, const std::string& begun) {
  const auto until = std::chrono::steady_clock::now() + kKeyCompletionTimeout;
  const auto client = session.Connect();
  pb::RangeRequest request = PrefixRequest(begun);
  request.set_keys_only(true);
  request.set_serializable(true);
  request.set_limit(kCompletionPageKeys);
  Names names;
  while (names.size() < kCompletedKeysMax && std::chrono::steady_clock::now() < until) {
    const auto page = client->CallAndWait(client::kRange, request, kCompletionCall);
    if (!page.ok()) break;
    bool has_more_below = false;
    for (const mvccpb::KeyValue& pair : page.response.kvs()) {
      const size_t slash = pair.key().find('/', begun.size());
      has_more_below = slash != std::string::npos;
      std::string name = has_more_below ? pair.key().substr(0, slash + 1) : pair.key();
      if (names.empty() || names.back() != name) names.push_back(std::move(name));
    }
    if (!page.response.more() || names.empty()) return names;
    // Continue after the last name. If that name is a directory, skip all the keys under it.
    request.set_key(has_more_below ? EndOfPrefix(names.back()) : names.back() + '\0');
  }
  // The list is incomplete, so the names may share a longer prefix than all matching keys do. Add a
  // dummy name to keep the shell from inserting that prefix.
  if (!names.empty()) names.push_back(begun + "...");
  return names;
}

// If the user is typing the name of a key, member or context, returns which kind it is and where
// the name starts in `begun`, the partial word at the cursor.
std::optional<std::pair<NameKind, size_t>> NameKindAtCursor(const PartialLine& partial_line,
                                                            std::string_view begun) {
  const std::string_view usage = partial_line.arguments.command->arguments;
  constexpr std::string_view kContextFlag = "--context=";
  if (partial_line.awaited) {
    if (partial_line.awaited->field == Field(&Globals::context)) return {{NameKind::kContext, 0}};
  } else if (begun.starts_with('-') && !partial_line.arguments.separator) {
    if (begun.starts_with(kContextFlag)) return {{NameKind::kContext, kContextFlag.size()}};
  } else if (partial_line.arguments.rest.empty() && !usage.empty()) {
    // This is the first argument. Take its name from the usage line, such as "<key> [value]".
    const std::string_view name = usage.substr(1, usage.find_first_of(">]") - 1);
    if (name == "key" || name == "prefix") return {{NameKind::kKey, 0}};
    if (name == "member") return {{NameKind::kMember, 0}};
    if (name == "context") return {{NameKind::kContext, 0}};
  }
  return std::nullopt;
}

// Returns the flag values, flags or subcommands that can complete the partial word `begun`.
std::vector<Candidate> Offer(const PartialLine& partial_line, std::string_view begun) {
  std::vector<Candidate> offered;
  auto offer = [&](std::string word, std::string_view help) {
    if (word.starts_with(begun)) offered.push_back({std::move(word), help});
  };
  if (partial_line.awaited) {
    for (const std::string& choice : SplitAtCommas(partial_line.awaited->choices)) {
      offer(choice, {});
    }
  } else if (size_t equals = begun.find('='); begun.starts_with("--") && equals != begun.npos) {
    const auto flag =
        std::ranges::find(partial_line.accepted, begun.substr(2, equals - 2), &Flag::name);
    if (flag == partial_line.accepted.end()) return {};
    for (const std::string& choice : SplitAtCommas(flag->choices)) {
      offer(std::string(begun.substr(0, equals + 1)) + choice, {});
    }
  } else if (begun.starts_with('-') && !partial_line.arguments.separator) {
    for (const Flag& flag : partial_line.accepted) offer("--" + std::string(flag.name), flag.help);
  } else if (!partial_line.arguments.separator && partial_line.arguments.rest.empty()) {
    for (const Command& child : partial_line.arguments.command->children) {
      if (!child.hidden) offer(std::string(child.name), child.summary);
    }
  }
  return offered;
}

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
    # Keys are untrusted, so they must never be run as a command.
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

Names LookUpNames(NameKind noun, const std::vector<std::string>& words, const std::string& begun) {
  Names names;
  if (noun == NameKind::kContext) {
    const Contexts contexts = Contexts::Load().value_or(Contexts());
    for (const auto& [name, context] : contexts.by_name) names.push_back(name);
    return names;
  }
  const absl::StatusOr<Session> session = OpenSilently(words);
  if (!session.ok()) return names;
  if (noun == NameKind::kKey) return NextLevelOfKeys(*session, begun);
  const auto list = session->Connect()->CallAndWait(client::kMemberList, {}, kCompletionCall);
  for (const pb::Member& member : list.response.members()) {
    names.push_back(member.name().empty() ? fmt::format("{:x}", member.id()) : member.name());
  }
  return names;
}

std::vector<Candidate> Complete(const Command& root, const std::vector<Flag>& global,
                                const std::vector<std::string>& words, const NameLookup& lookup) {
  if (words.empty()) return Offer(ParsePartial(root, global, {}), "");
  const std::vector<std::string> before(words.begin(), words.end() - 1);
  const PartialLine line = ParsePartial(root, global, before);
  // `noun` holds the kind of name being typed, and the offset of that name in the last word.
  const auto noun = NameKindAtCursor(line, words.back());
  if (!noun || !lookup) return Offer(line, words.back());
  const std::string begun = words.back().substr(noun->second);
  std::vector<Candidate> offered;
  for (const std::string& name : lookup(noun->first, before, begun)) {
    const bool typable =
        EscapeForTerminal(name) == name && name.find_first_of("\n\t") == std::string::npos;
    const bool is_flag = name.starts_with('-') && !line.arguments.separator;
    if (typable && !is_flag && name.starts_with(begun)) {
      offered.push_back({words.back().substr(0, noun->second) + name});
    }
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
