// What `snapshot restore` and `backup restore` have in common: flags, checks and the report.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "client/kvctl/cli/arguments.h"
#include "storage/snapshot/restore.h"

namespace kv::kvctl {

// Makes new files readable only for this user, because they contain all data of the store.
void CreatePrivateFiles();

std::vector<Flag> RestoreFlags(std::vector<Flag> further);

enum class RestoreSource { kFile, kStandardInput, kRunningEtcd, kBackup };
// Restores into `data_dir`. The function may set RestoreOptions::above.
using Restore = std::function<absl::StatusOr<SnapshotInfo>(const std::string& data_dir,
                                                           RestoreOptions& options)>;
// Checks the flags, locks the data directory, calls `restore`, and prints the result.
Outcome RunRestore(const Arguments& arguments, RestoreSource source, const Restore& restore);

}  // namespace kv::kvctl
