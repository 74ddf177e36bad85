// Declares the functions that define kvctl's commands. Root() in utility_commands.cc assembles them
// into one tree.
#pragma once

#include <string_view>
#include <vector>

#include "absl/functional/function_ref.h"
#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

std::vector<Command> KvCommands();           // put get del ttl compaction
Command PutCommand();                        // put
Command DeleteCommand();                     // del
Command FindCommand();                       // find
Command HistoryCommand();                    // history
Command RevertCommand();                     // revert
Command TxnCommand();                        // txn
Command WatchCommand();                      // watch
Command LeaseCommand();                      // lease grant|revoke|timetolive|list|keep-alive
std::vector<Command> LockCommands();         // lock elect
Command EndpointCommand();                   // endpoint health|status|hashkv
Command MemberCommand();                     // member add|list|promote|remove|update
std::vector<Command> MaintenanceCommands();  // alarm defrag downgrade erase move-leader
std::vector<Command> BrowseCommands();       // tree diff edit
Outcome Edit(const Arguments& arguments);    // The handler of `kvctl edit`.
std::vector<Command> RecoveryCommands();     // recover plan|forget
Command SnapshotCommand();                   // snapshot save|status|restore|convert
Command BackupCommand();                     // backup key|list|verify|restore|export
Command BackupHistoryCommand();              // backup history
Command ContextCommand();                    // context set|use|unset|list|show|delete
std::vector<Command> InitCommands();         // init cert
Command StatusCommand();                     // status
Command EventsCommand();                     // events
Command DebugCommand();                      // debug bundle
Command TopCommand();                        // top
Command QuotaCommand();                      // quota set|list|remove
Command CheckCommand();                      // check cluster
Command CompareCommand();                    // compare
Command ImportCommand();                     // import
Command ExportCommand();                     // export
std::vector<Command> UserCommands();         // auth user role

// Returns a hidden stub for an unsupported etcdctl command, which fails with an explanation.
Command UnsupportedEtcdctlCommand(std::string_view name);

// The root of the command tree: kvctl itself.
const Command& Root();
// Derives the command tree of etcdctl or etcdutl, depending on ProgramName(), from kvctl's `root`.
Command EtcdRoot(Command root);
// Sets flags from the KVCTL_… and ETCDCTL_… variables of this process. See AddEnvironment.
absl::Status AddKvctlVariables(Arguments& arguments,
                               absl::FunctionRef<void(std::string_view)> warn);

}  // namespace kv::kvctl
