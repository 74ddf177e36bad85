// What the commands that read the data of a continuous backup have in common: their flags, their
// progress line, and a scratch directory that is removed also after an interrupt.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "client/kvctl/cli/arguments.h"
#include "server/backup/replay.h"

namespace kv::kvctl {

// Adds --key-file, --cluster-id, --to-time and --to-revision.
std::vector<Flag> WithBackupFlags(std::vector<Flag> flags);
Flag ScratchFlag();

// Opens the URL that is the only argument, or else $KVD_BACKUP_URL.
absl::StatusOr<std::unique_ptr<ObjectStore>> StoreOf(const Arguments& arguments);
absl::StatusOr<backup::Keyring> BackupKeysOf(const Arguments& arguments);
// Parses --SIDE-time and --SIDE-revision, where `side` is "from" or "to".
absl::StatusOr<backup::Target> TargetOf(const Arguments& arguments, std::string_view side,
                                        std::string Options::* time, int64_t Options::* revision);

struct ReplayJob {
  const Arguments& arguments;
  ObjectStore& store;
  backup::Planner planner;
  backup::ReplayOptions options;
};
// Opens the backup that the arguments name, and calls `run`. `verb` ("Restoring") is printed before
// a replay. --cluster-id defaults to `usual_cluster` if the URL has a backup of it.
Outcome RunReplayJob(std::string_view verb, const std::function<Outcome(ReplayJob&)>& run,
                     const Arguments& arguments, uint64_t usual_cluster = 0);
// Creates a temporary directory for `job.options.directory`, calls `use`, and removes it again.
Outcome WithScratchDirectory(ReplayJob& job, const std::function<Outcome()>& use);
// Restores the job's target in a scratch directory, and passes that state to `use`.
Outcome WithScratchState(ReplayJob& job, const std::function<Outcome(backup::Replay&)>& use);

}  // namespace kv::kvctl
