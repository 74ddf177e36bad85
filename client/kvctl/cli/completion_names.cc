// Finds keys, members and contexts for shell completion.
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <chrono>
#include <string>
#include <vector>

#include "base/descriptor.h"
#include "client/kvctl/cli/completion.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"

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

}  // namespace kv::kvctl
