#include "client/kvctl/app/root.h"

#include <initializer_list>
#include <string_view>

#include "client/kvctl/backup/commands.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/provision/commands.h"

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

}  // namespace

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
    add("Keys and values",
        {KvCommands(),
         {IncrementCommand(), TxnCommand(), WatchCommand(), FindCommand(), HistoryCommand()},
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
    if (Quirks().etcd_commands) return EtcdRoot(made);
    for (Command& command : made.children) {
      // Hide the commands that exist only so that scripts written for etcd keep working.
      if (command.name == "defrag" || command.name == "downgrade") command.hidden = true;
    }
    return made;
  }();
  return root;
}

}  // namespace kv::kvctl
