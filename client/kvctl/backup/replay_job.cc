#include "client/kvctl/backup/replay_job.h"

#include <fmt/format.h>
#include <rocksdb/env.h>
#include <sys/stat.h>

#include <csignal>
#include <cstdlib>
#include <cstring>
#include <random>

#include "absl/cleanup/cleanup.h"
#include "absl/time/clock.h"
#include "base/owned_path.h"
#include "client/kvctl/backup/restoring.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/files/owner_env.h"
#include "server/ops/backup/restore.h"
#include "storage/disk/disk_error.h"

namespace kv::kvctl {

absl::StatusOr<std::unique_ptr<ObjectStore>> OpenBackupStore(const Arguments& arguments) {
  const std::string url =
      arguments.rest.empty() ? EnvironmentVariable("KVD_BACKUP_URL") : arguments.rest.front();
  if (url.empty()) {
    return InvalidArgument("{} expects one argument: s3://BUCKET/PREFIX or file:///PATH",
                           arguments.path);
  }
  const auto warn = [](std::string_view text) {
    ProgressLine::Clear();
    Warn(text);
  };
  return OpenObjectStore(url, ProcessEnvironment(), &InterruptFlag(),
                         {.waits = true, .warn = warn});
}

absl::StatusOr<backup::Keyring> BackupKeysOf(const BackupArguments& arguments) {
  const std::string path = arguments.key_file.value_or(EnvironmentVariable("KVD_BACKUP_KEY_FILE"));
  return backup::Keyring::Read(rocksdb::Env::Default(), path == backup::kNoKeyFile ? "" : path);
}

absl::StatusOr<backup::Target> TargetOf(std::string_view side,
                                        const std::optional<std::string>& time,
                                        std::optional<int64_t> revision) {
  backup::Target target{.revision = revision};
  if (!time) return target;
  if (target.revision) {
    return InvalidArgument("--{0}-time and --{0}-revision cannot be used together", side);
  }
  target.time = backup::ParseTargetTime(*time, absl::Now());
  if (target.time) return target;
  return InvalidArgument(
      R"(--{}-time="{}" must be a time such as 2026-01-31T12:00:00Z (RFC 3339), or "10m ago")",
      side, *time);
}

Outcome RunReplayJob(std::string_view verb, const std::function<Outcome(ReplayJob&)>& run,
                     const ReplayArguments& arguments, uint64_t usual_cluster) {
  rocksdb::Env* const env = OwnerEnv();
  ASSIGN_OR_RETURN(const auto store, OpenBackupStore(arguments));
  ASSIGN_OR_RETURN(const backup::Target target,
                   TargetOf("to", arguments.to_time, arguments.to_revision));
  ASSIGN_OR_RETURN(const backup::Keyring keys, BackupKeysOf(arguments));
  const uint64_t cluster_id =
      ParseNumber<uint64_t>(arguments.cluster_id.value_or(""), 16).value_or(0);
  if (cluster_id == 0 && arguments.cluster_id) {
    return InvalidArgument("--cluster-id must be a cluster ID from \"kvctl backup list\"");
  }
  const auto found = backup::Repository::Find(store.get(), cluster_id, keys, Warn, usual_cluster);
  absl::StatusOr<backup::Planner> planner =
      found.ok() ? backup::Planner::Open(*found) : found.status();
  if (!planner.ok()) return AsGeneralError(planner.status());

  CreatePrivateFiles();
  CatchInterrupts();  // An interrupt must not leave temporary files behind.
  std::signal(SIGPIPE, SIG_IGN);
  // Treat SIGHUP like SIGTERM, but keep ignoring it if the process was started with nohup.
  if (std::signal(SIGHUP, SIG_IGN) != SIG_IGN) {
    std::signal(SIGHUP, [](int) { std::raise(SIGTERM); });
  }
  ProgressLine line;
  const auto announce = [&](const backup::Plan& plan) {
    ProgressLine::Clear();
    fmt::print(stderr, "{} {}.\n", verb, backup::DescribePlan(*found, plan));
  };
  ReplayJob job{*store,
                *std::move(planner),
                {.env = env, .target = target, .on_plan = announce, .progress = line.Reporter()}};
  // On a disk error, remove the scratch directory here, because _Exit skips the destructors.
  TheDiskErrorHook() = [&job](const absl::Status& error) {
    const std::string& scratch = job.options.directory;
    if (!scratch.empty()) RemoveDirectory(job.options.env, ParentDirectory(scratch)).IgnoreError();
    std::_Exit(Fail(kError, Message(error)));
  };
  return run(job);
}

Outcome WithScratchDirectory(ReplayJob& job, std::string parent,
                             const std::function<Outcome()>& use) {
  for (const std::string& ignored : job.planner.ignored()) Warn(ignored);
  if (parent.empty()) parent = EnvironmentVariable("TMPDIR", "/tmp");
  std::random_device random;
  const std::string scratch =
      fmt::format("{}/kvctl-backup-{:08x}{:08x}", parent, random(), random());
  if (OwnedPath(scratch).Call([](const char* name) { return mkdir(name, S_IRWXU); }) != 0) {
    return Fail(kError, fmt::format("cannot create a directory in {}: {}; set --scratch-dir",
                                    parent, std::strerror(errno)));
  }
  const absl::Cleanup remove = [&] { RemoveDirectory(job.options.env, scratch).IgnoreError(); };
  job.options.directory = scratch + "/state";
  return use();
}

Outcome WithScratchState(ReplayJob& job, const std::string& parent,
                         const std::function<Outcome(backup::Replay&)>& use) {
  return WithScratchDirectory(job, parent, [&]() -> Outcome {
    const auto replay = backup::Replay::Run(job.planner, job.options);
    ProgressLine::Clear();  // `use` may write to stderr without clearing the progress line.
    if (!replay.ok()) return WithTagsOf(replay.status(), AsGeneralError(replay.status()));
    for (const std::string& corruption : job.planner.corruption()) {
      Warn(corruption + "; it was not needed");
    }
    return use(**replay);
  });
}

}  // namespace kv::kvctl
