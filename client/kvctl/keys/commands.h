// The commands that read and write keys, including leases and locks.
#pragma once

#include <vector>

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

std::vector<Command> KvCommands();         // put get del ttl compaction
Command PutCommand();                      // put
Command DeleteCommand();                   // del
Command IncrementCommand();                // incr
Command TxnCommand();                      // txn
Command WatchCommand();                    // watch
Command FindCommand();                     // find
Command HistoryCommand();                  // history
std::vector<Command> BrowseCommands();     // tree diff edit
Outcome Edit(const Arguments& arguments);  // The handler of `kvctl edit`.
Command ImportCommand();                   // import
Command ExportCommand();                   // export
Command CompareCommand();                  // compare
Command LeaseCommand();                    // lease grant|revoke|timetolive|list|keep-alive
std::vector<Command> LockCommands();       // lock elect

}  // namespace kv::kvctl
