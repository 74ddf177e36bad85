// The commands that inspect and administer a running cluster.
#pragma once

#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

Command StatusCommand();                     // status
Command EventsCommand();                     // events
Command TopCommand();                        // top
Command DebugCommand();                      // debug bundle
Command CheckCommand();                      // check cluster
Command ContextCommand();                    // context set|use|unset|list|show|delete
Command EndpointCommand();                   // endpoint health|status|hashkv
Command MemberCommand();                     // member add|list|promote|remove|update
Command QuotaCommand();                      // quota set|list|remove
std::vector<Command> MaintenanceCommands();  // alarm defrag downgrade erase move-leader
std::vector<Command> RecoveryCommands();     // recover plan|forget
std::vector<Command> UserCommands();         // auth user role hash-password

}  // namespace kv::kvctl
