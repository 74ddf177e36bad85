// The commands `kvctl completion|help|options|peer-key|version`.
#include <fmt/format.h>

#include <string_view>

#include "absl/strings/str_replace.h"
#include "base/secret_key.h"
#include "base/version.h"
#include "client/kvctl/app/completion.h"
#include "client/kvctl/app/root.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/cli/printing.h"

namespace kv::kvctl {
namespace {

Outcome PrintVersion(const Arguments& arguments) {
  if (Quirks().etcd_commands) {
    Print(fmt::format("{} version: {}\nAPI version: {}\n", ProgramName(), api::kApiVersion,
                      api::kApiMinorVersion));
    return kOk;
  }
  PrintResult(
      arguments,
      fmt::format("kvctl version: {}\nAPI version: {}\ncommit: {}\narchitecture: {}\n",
                  api::kKvdVersion, api::kApiMinorVersion, api::kCommit, api::kArchitecture),
      {{"version", std::string(api::kKvdVersion)},
       {"api_version", std::string(api::kApiMinorVersion)},
       {"commit", std::string(api::kCommit)},
       {"architecture", std::string(api::kArchitecture)}});
  return kOk;
}

Outcome PrintPeerKey(const Arguments& arguments) {
  const std::string key = NewSecretKey();
  PrintResult(arguments, key, {{"key", std::string(Trim(key))}});
  return kOk;
}

Outcome PrintOptions(const Arguments&) {
  Print(
      "All commands accept these flags. You can also set them with KVCTL_<NAME>\n"
      "environment variables, such as KVCTL_ENDPOINTS or KVCTL_WRITE_OUT. Flags\n"
      "override variables, which override the context (see `kvctl context --help`).\n\n"
      "kvctl also reads ETCDCTL_<NAME>, but ignores the endpoint, TLS and credential\n"
      "variables if KVCTL_ENDPOINTS or --context is set. When invoked as etcdctl, it\n"
      "reads only ETCDCTL_<NAME>.\n" +
      FlagTable(GlobalFlags()));
  return kOk;
}

Outcome PrintCompletion(const Arguments& arguments) {
  if (arguments.rest.size() != 1) {
    return Fail(kError, fmt::format("accepts 1 arg(s), received {}; use bash, zsh or fish",
                                    arguments.rest.size()));
  }
  std::string_view script = CompletionScript(arguments.rest[0]);
  if (script.empty()) {
    return Fail(kError, fmt::format("invalid argument \"{}\" for \"kvctl completion\"; use "
                                    "bash, zsh or fish",
                                    arguments.rest[0]));
  }
  Print(absl::StrReplaceAll(std::string(script), {{"kvctl", std::string(ProgramName())}}));
  return kOk;
}

Outcome ShowHelp(const Arguments& arguments) {
  absl::StatusOr<Arguments> named = Parse(Root(), GlobalFlags(), arguments.rest);
  if (!named.ok()) return Fail(ParseErrorCode(), Text(named.status()));
  Print(Help(*named));
  return kOk;
}

}  // namespace

std::vector<Command> UtilityCommands() {
  std::vector<Command> commands = {
      {.name = "completion",
       .summary = "Print a completion script for bash, zsh or fish",
       .arguments = "<shell>",
       .text = "Examples:\n"
               "  source <(kvctl completion bash)\n"
               "  kvctl completion bash > /etc/bash_completion.d/kvctl\n"
               "  kvctl completion zsh > \"${fpath[1]}/_kvctl\"\n"
               "  kvctl completion fish > ~/.config/fish/completions/kvctl.fish",
       .run = PrintCompletion},
      {.name = "help",
       .summary = "Show help for a command",
       .arguments = Quirks().etcd_commands ? "[command]" : "[command]...",
       .run = ShowHelp},
      {.name = "options",
       .summary = "List the flags that all commands accept",
       .run = PrintOptions},
      {.name = "peer-key",
       .summary = "Generate a random key for kvd's --peer-secret-file",
       .text = "All members of a cluster need the same key. Anyone who has it can act as a\n"
               "member.\n\n"
               "To rotate the key, put the new key on the first line of the file on every\n"
               "member, and keep the old key on the second line. Once every member's log shows\n"
               "the new key's key-id, wait ten seconds and delete the old key. No restart is\n"
               "needed.\n\n"
               "Example:\n"
               "  (umask 077; kvctl peer-key > peer.secret)",
       .run = PrintPeerKey},
      {.name = "version",
       .summary = "Print the version, commit and architecture (same as --version)",
       .run = PrintVersion},
  };
  for (Command& command : commands) command.offline = true;
  return commands;
}

}  // namespace kv::kvctl
