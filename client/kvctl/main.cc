// The command-line client kvctl.
#include <fmt/format.h>

#include <cstdio>
#include <cstdlib>
#include <string>
#include <vector>

#include "base/standard_files.h"
#include "client/kvctl/app/completion.h"
#include "client/kvctl/app/root.h"
#include "client/kvctl/cli/arguments.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/remote/discovery.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

// Runs `kvctl __complete`, which the shell completion scripts call. It bypasses Parse, because
// `words` is an incomplete command line.
int ShowCandidates(const std::vector<std::string>& words) {
  setenv("GRPC_VERBOSITY", "NONE", 1);
  for (const Candidate& candidate : Complete(Root(), GlobalFlags(), words, LookUpNames)) {
    const char* tab = candidate.help.empty() ? "" : "\t";
    Print(fmt::format("{}{}{}\n", candidate.word, tab, candidate.help));
  }
  return kOk;
}

// Fails if the command would ignore a part of its command line.
absl::Status CheckAllIsUsed(const Arguments& arguments) {
  RETURN_IF_ERROR(CheckNoExtraArguments(arguments));
  // Each row lists flags of which only one takes effect.
  constexpr const char* kAlternatives[] = {"endpoints,discovery-srv",
                                           "user,auth-jwt-token,token-file",
                                           "password,password-file,password-command"};
  for (const char* row : kAlternatives) {
    std::vector<std::string> given = SplitAtCommas(row);
    std::erase_if(given, [&arguments](const std::string& name) {
      const Field field = GlobalFlag(name).field;
      return !arguments.OnCommandLine(field) || arguments.TextOf(field).empty();
    });
    if (given.size() > 1) {
      return InvalidArgument("--{} cannot be combined with --{}", given[0], given[1]);
    }
  }
  // Other commands check --write-out when they open their session.
  return arguments.command->offline ? Session::OpenOffline(arguments).status() : absl::OkStatus();
}

int Run(std::vector<std::string> words) {
  if (!words.empty() && words[0] == "--version") words[0] = "version";
  if (!words.empty() && words[0] == "__complete") {
    return ShowCandidates({words.begin() + 1, words.end()});
  }
  if (Quirks().flags_before_command) MoveCommandToFront(Root(), GlobalFlags(), words);
  absl::StatusOr<Arguments> arguments = Parse(Root(), GlobalFlags(), words);
  if (!arguments.ok()) return Fail(ParseErrorCode(), Text(arguments.status()));
  // A command group such as `kvctl user` has nothing to run, so it prints its help too.
  if (arguments->help || arguments->command->run.call == nullptr) {
    Print(Help(*arguments));
    return kOk;
  }
  if (!Quirks().lenient_arguments) {
    if (const absl::Status used = CheckAllIsUsed(*arguments); !used.ok()) return Fail(used);
  }
  if (!arguments->command->offline) {
    const absl::Status status = AddKvctlVariables(*arguments, Warn);
    if (!status.ok()) return Fail(kError, Text(status));
  }
  // Session::Open refines these flags, but a command can fail before it gets there.
  SetCurrentClusterFlags(ClusterFlagsOf(*arguments, arguments->context));
  // Silence gRPC's log unless --debug is set. This must happen before the first connection.
  setenv("GRPC_VERBOSITY", arguments->debug ? "DEBUG" : "NONE", 0);
  ShortenDnsTimeout();
  const Outcome outcome = arguments->command->run.call(*arguments);
  return outcome.ok() ? *outcome : Fail(outcome.status());
}

}  // namespace
}  // namespace kv::kvctl

KV_OPEN_STANDARD_FILES;

int main(int argc, char** argv) {
  using namespace kv::kvctl;
  int code = Run(std::vector<std::string>(argv + 1, argv + argc));
  if (const absl::Status flushed = FlushOutput(); !flushed.ok()) {
    code = Fail(kInputOutput, Text(flushed));
  }
  // Use _Exit to avoid waiting for gRPC's threads.
  std::fflush(stderr);
  std::_Exit(code);
}
