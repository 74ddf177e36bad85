// The flags, checks and output that `snapshot restore` and `backup restore` share.
#pragma once

#include <functional>
#include <string>

#include "client/kvctl/cli/arguments.h"
#include "storage/snapshot/restore.h"

namespace kv::kvctl {

// Makes the files that this process creates from now on private to the current user, because
// snapshots and restored data contain the entire store.
void CreatePrivateFiles();

struct RestoreArguments : virtual Arguments {
  std::string data_dir = Bind(&data_dir, "data-dir",
                              "directory to create (default: $KVD_DATA_DIR or NAME.kvd, or "
                              "NAME.etcd if invoked as etcdutl)");
  std::optional<std::string> name =
      Bind(&name, "name", "member name, used for the default --data-dir", "default");
  std::optional<int64_t> bump_revision =
      Bind(&bump_revision, "bump-revision",
           "number to add to the revision (default: a jump based on the time, or 0 if invoked as "
           "etcdutl)");
  std::optional<bool> mark_compacted =
      Bind(&mark_compacted, "mark-compacted",
           "mark old revisions as compacted; required by --bump-revision", "true");
  std::string initial_cluster =
      Bind(&initial_cluster, "initial-cluster",
           "initial members, used if kvd starts without --initial-cluster or --join");
};

enum class RestoreSource { kFile, kStandardInput, kRunningEtcd, kBackup };
// A callback that performs the restore into `data_dir`. If it knows the highest revision that an
// earlier cluster reached, it reports that in `options.above`.
using Restore = std::function<absl::StatusOr<SnapshotInfo>(const std::string& data_dir,
                                                           RestoreOptions& options)>;
// Checks the flags, locks the data directory, calls `restore`, and prints the result.
Outcome RunRestore(const RestoreArguments& arguments, RestoreSource source, const Restore& restore);

}  // namespace kv::kvctl
