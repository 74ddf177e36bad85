#include <fmt/format.h>

#include <string_view>

#include "absl/strings/str_replace.h"
#include "base/secret_key.h"
#include "base/version.h"
#include "client/kvctl/app/commands.h"
#include "client/kvctl/app/completion.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

// The main text of kvctl's help. Together with the summary and the usage line, it must fit a screen
// of 24 lines and 80 columns.
constexpr std::string_view kFirstScreen = R"(Common commands:
  kvctl put /app/color blue         # Set a key.
  kvctl get /app/color              # Print its value.
  kvctl get /app/ --prefix          # Print all keys that begin with /app/.
  kvctl tree                        # Show which keys exist.
  kvctl watch /app/ --prefix        # Print changes until you press Ctrl-C.
  kvctl history /app/color          # Show the old values of a key.
  kvctl del /app/color              # Delete a key.
  kvctl status                      # Show the health of all members.
  kvctl snapshot save backup.db     # Save a backup.
  kvctl help get                    # Show flags and examples for a command.

Common flags (`kvctl context` saves the first three):
  --endpoints HOST:PORT,...   the members (default: 127.0.0.1:2379)
  --cacert FILE               use TLS, and trust this CA
  --user NAME                 log in; kvctl asks for the password
  -w, --write-out json        print JSON, for scripts (-o works too))";

Outcome PrintVersion(const Arguments& arguments) {
  if (CalledAsEtcd()) {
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
       .arguments = CalledAsEtcd() ? "[command]" : "[command]...",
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

}  // namespace

Command UnsupportedEtcdctlCommand(std::string_view name) {
  return {.name = name,
          .hidden = true,
          .unsupported =
              CalledAsEtcd()
                  ? "this etcdctl is kvd's kvctl; use etcd's own etcdctl, which works with kvd"
                  : "use etcd's own etcdctl, which works with kvd"};
}

const Command& Root() {
  static const Command root = [] {
    Command made{
        .name = "kvctl",
        .summary = "Command-line client for kvd and other servers that implement the etcd v3 API.",
        .text = kFirstScreen};
    const auto add = [&made](std::string_view group,
                             std::initializer_list<std::vector<Command>> tables) {
      for (const std::vector<Command>& table : tables) {
        for (const Command& command : table) made.children.emplace_back(command).group = group;
      }
    };
    add("Keys and values", {KvCommands(),
                            {TxnCommand(), WatchCommand(), FindCommand(), HistoryCommand()},
                            {RevertCommand(), ImportCommand(), ExportCommand()},
                            BrowseCommands()});
    add("Leases", {{LeaseCommand()}});
    add("Concurrency", {LockCommands()});
    add("Cluster", {{StatusCommand(), EventsCommand(), TopCommand(), DebugCommand()},
                    {ContextCommand(), EndpointCommand(), MemberCommand(), QuotaCommand()},
                    InitCommands(),
                    {BackupCommand(), SnapshotCommand()},
                    RecoveryCommands(),
                    MaintenanceCommands()});
    add("Other", {{CheckCommand(), CompareCommand(), UnsupportedEtcdctlCommand("make-mirror")},
                  UtilityCommands()});
    add("Users", {UserCommands()});
    if (CalledAsEtcd()) return EtcdRoot(made);
    for (Command& command : made.children) {
      // Hide the commands that exist only so that scripts written for etcd keep working.
      if (command.name == "defrag" || command.name == "downgrade") command.hidden = true;
    }
    return made;
  }();
  return root;
}

absl::Status AddKvctlVariables(Arguments& arguments,
                               absl::FunctionRef<void(std::string_view)> warn) {
  std::vector<std::string> warnings;
  Variables environment = ProcessEnvironment();
  // Scripts often set this variable, so ignore it instead of warning that it is unrecognized.
  environment.erase("ETCDCTL_API");
  for (const Flag& flag : GlobalFlags()) {
    // Ignore the ETCDCTL_ variables for --context and --yes, since etcdctl has no such flags. When
    // running as kvctl, also ignore those for connection flags: ChooseCluster applies them later.
    if ((IsConnectionFlag(flag.name) && !CalledAsEtcd()) || flag.name == "context" ||
        flag.name == "yes") {
      environment.erase(EnvVariableName("ETCDCTL", flag.name));
    }
  }
  absl::Status status;
  // KVCTL_ variables are applied last, so they override ETCDCTL_ variables.
  for (const std::string_view prefix : {"ETCDCTL", "KVCTL"}) {
    if (prefix == "KVCTL" && CalledAsEtcd()) break;
    status.Update(AddEnvironment(Root(), GlobalFlags(), environment, prefix, arguments, warnings));
  }
  for (const std::string& warning : warnings) warn(warning);
  return status;
}

}  // namespace kv::kvctl
