// Shared code for the commands that replay a continuous backup: their flags, progress reporting,
// and a scratch directory that is cleaned up even after an interrupt.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "client/kvctl/cli/arguments.h"
#include "server/ops/backup/replay.h"

namespace kv::kvctl {

struct BackupArguments : virtual Arguments {
  std::optional<std::string> key_file =
      Bind(&key_file, "key-file", "backup encryption key file (default: $KVD_BACKUP_KEY_FILE)");
};

struct ReplayArguments : BackupArguments {
  std::optional<std::string> cluster_id = Bind(
      &cluster_id, "cluster-id", "cluster to use if the URL holds backups of several clusters");
  std::optional<std::string> to_time =
      Bind(&to_time, "to-time", "read the backup up to this time: RFC 3339, or \"10m ago\"");
  std::optional<int64_t> to_revision =
      Bind(&to_revision, "to-revision", "read the backup up to this revision");
};

struct ScratchArguments : ReplayArguments {
  std::string scratch_dir =
      Bind(&scratch_dir, "scratch-dir",
           "temporary directory with room for all the data (default: $TMPDIR or /tmp)");
};

// Opens the object store at the URL in the command's only argument, or else at $KVD_BACKUP_URL.
absl::StatusOr<std::unique_ptr<ObjectStore>> OpenBackupStore(const Arguments& arguments);
absl::StatusOr<backup::Keyring> BackupKeysOf(const BackupArguments& arguments);
// Parses --SIDE-time and --SIDE-revision, where `side` is "from" or "to".
absl::StatusOr<backup::Target> TargetOf(std::string_view side,
                                        const std::optional<std::string>& time,
                                        std::optional<int64_t> revision);

struct ReplayJob {
  ObjectStore& store;
  backup::Planner planner;
  backup::ReplayOptions options;
};
// Opens the backup that the arguments name, and calls `run`. `verb`, such as "Restoring", starts
// the message that is printed before each replay. If the URL holds backups of several clusters and
// --cluster-id is not given, it prefers the cluster with the ID `usual_cluster`.
Outcome RunReplayJob(std::string_view verb, const std::function<Outcome(ReplayJob&)>& run,
                     const ReplayArguments& arguments, uint64_t usual_cluster = 0);
// Creates a temporary directory in `parent` (by default $TMPDIR), and points
// `job.options.directory` into it. Calls `use`, and then removes the directory.
Outcome WithScratchDirectory(ReplayJob& job, std::string parent,
                             const std::function<Outcome()>& use);
// Replays the backup up to the job's target in a scratch directory, and passes the result to `use`.
Outcome WithScratchState(ReplayJob& job, const std::string& parent,
                         const std::function<Outcome(backup::Replay&)>& use);

}  // namespace kv::kvctl
