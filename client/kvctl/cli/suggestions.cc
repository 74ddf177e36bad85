#include "client/kvctl/cli/suggestions.h"

#include <fmt/format.h>

#include <algorithm>
#include <mutex>
#include <utility>

#include "base/quoting.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/global_flags.h"

namespace kv::kvctl {
namespace {

constexpr std::string_view kSuggestionStart = "kvctl ";

std::mutex cluster_flags_mutex;
ClusterFlags current_cluster_flags;  // Guarded by `cluster_flags_mutex`.

bool HasText(std::string_view text, std::string_view part) { return text.find(part) != text.npos; }

bool IsServerFlag(std::string_view name) {
  return name.starts_with("endpoints") || name.starts_with("discovery-srv");
}

// Returns what to append to a command. `words` is the command without kSuggestionStart.
std::string FlagsToAppend(std::string_view words, const ClusterFlags& flags) {
  constexpr std::string_view kNeedNoCluster[] = {
      "backup",   "cert",   "completion",       "context",         "help", "init", "options",
      "peer-key", "retire", "snapshot convert", "snapshot restore"};
  const auto is_command = [words](std::string_view name) { return words.starts_with(name); };
  if (std::ranges::any_of(kNeedNoCluster, is_command)) return "";
  const bool has_endpoints = words.starts_with("--endpoints ");
  // Other commands that begin with a flag or name their cluster are already complete.
  if (!has_endpoints && words.starts_with("--")) return "";
  for (const char* flag : {" --endpoints=", " --discovery-srv=", " --context="}) {
    if (HasText(words, flag)) return "";
  }
  std::string added;
  for (const std::string& flag : flags) {
    if (HasText(words, flag) || (has_endpoints && IsServerFlag(flag.substr(2)))) continue;
    added += " " + flag;
  }
  return added;
}

// Returns where the command that begins at `begin` ends, or npos if "kvctl" is just a word there.
size_t EndOfSuggestion(std::string_view text, size_t begin) {
  const size_t line_end = std::min(text.find('\n', begin), text.size());
  if (begin > 0 && (text[begin - 1] == '`' || text[begin - 1] == '"')) {
    const size_t end = text.find(text[begin - 1], begin);
    return end < line_end ? end : text.npos;
  }
  // Sentences can begin with "kvctl" too, but they are not indented or followed by a flag.
  const bool on_own_line =
      text.substr(0, begin).ends_with("\n    ") || (begin == 0 && text.starts_with("kvctl --"));
  return on_own_line ? line_end : text.npos;
}

}  // namespace

ClusterFlags ClusterFlagsOf(const Arguments& arguments, const std::string& context,
                            const std::string& password) {
  constexpr std::string_view kLeftOut[] = {
      "context",        "write-out",      "hex", "yes", "debug", "password",
      "auth-jwt-token", "command-timeout"};
  ClusterFlags flags;
  // Name the context explicitly, because the current one may change before the command is run.
  if (!context.empty()) {
    flags.push_back("--context=" + ShellQuoted(context));
  } else if (arguments.Given(&Globals::context)) {
    flags.emplace_back("--context=");
  }
  for (const Flag& flag : GlobalFlags()) {
    bool wanted =
        IsServerFlag(flag.name) ? arguments.Given(flag.field) : arguments.OnCommandLine(flag.field);
    // etcdctl ignores contexts, so kvctl might not choose the same default endpoint.
    if (flag.name == "endpoints" && Quirks().no_contexts) wanted = arguments.discovery_srv.empty();
    if (!wanted || std::ranges::count(kLeftOut, flag.name) > 0) continue;
    const std::string value = arguments.TextOf(flag.field);
    if (flag.name == "password-command" && HasText(value, password)) continue;
    const size_t end = flag.name == "user" ? value.find(':') : std::string::npos;
    flags.push_back(fmt::format("--{}={}", flag.name, ShellQuoted(value.substr(0, end))));
  }
  return flags;
}

ClusterFlags CurrentClusterFlags() {
  const std::lock_guard lock(cluster_flags_mutex);
  return current_cluster_flags;
}

void SetCurrentClusterFlags(ClusterFlags flags) {
  const std::lock_guard lock(cluster_flags_mutex);
  current_cluster_flags = std::move(flags);
}

std::string WithClusterFlags(std::string_view text, const ClusterFlags& flags) {
  std::string result;
  size_t copied = 0;
  for (size_t begin = text.find(kSuggestionStart); begin != text.npos;
       begin = text.find(kSuggestionStart, std::max(begin + 1, copied))) {
    const size_t end = EndOfSuggestion(text, begin);
    if (end == text.npos) continue;
    const size_t words = begin + kSuggestionStart.size();
    result += text.substr(copied, end - copied);
    result += FlagsToAppend(text.substr(words, end - words), flags);
    copied = end;
  }
  return result.append(text.substr(copied));
}

}  // namespace kv::kvctl
