// The commands that save data and bring it back.
#pragma once

#include "client/kvctl/cli/arguments.h"

namespace kv::kvctl {

Command SnapshotCommand();       // snapshot save|status|restore|convert
Command BackupCommand();         // backup key|list|verify|restore|export
Command BackupHistoryCommand();  // backup history
Command RevertCommand();         // revert
Command FileHashCommand();       // hashkv, which only etcdutl has

}  // namespace kv::kvctl
