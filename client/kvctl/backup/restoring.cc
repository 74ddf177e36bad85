#include "client/kvctl/backup/restoring.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <filesystem>

#include "absl/time/clock.h"
#include "base/descriptor.h"
#include "base/member_list.h"
#include "base/owned_path.h"
#include "base/text.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/files/owner_env.h"
#include "client/kvctl/output/output.h"
#include "storage/etcd/directory.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<RestoreOptions> RestoreOptionsFrom(const RestoreArguments& arguments,
                                                  RestoreSource source) {
  const bool is_live_import = source == RestoreSource::kRunningEtcd;
  const bool keeps_revisions =
      is_live_import || (Quirks().restore_keeps_revisions && source != RestoreSource::kBackup);
  const int64_t bump =
      arguments.bump_revision.value_or(keeps_revisions ? 0 : int64_t{kRevisionBump});
  const bool marks_compacted = arguments.mark_compacted.value_or(bump > 0);
  if (bump < 0) return InvalidArgument("--bump-revision must not be negative");
  if (is_live_import && (bump > 0 || marks_compacted)) {
    return InvalidArgument(
        "--follow preserves revisions; remove --bump-revision and --mark-compacted");
  }
  if (marks_compacted != (bump > 0)) {
    return InvalidArgument(
        "--mark-compacted and --bump-revision must be used together; to preserve revisions, use "
        "only --bump-revision=0");
  }
  return RestoreOptions{.bump = static_cast<uint64_t>(bump),
                        .mark_compacted = marks_compacted,
                        .from_clock = !arguments.bump_revision && !keeps_revisions};
}

// Returns --data-dir, or else the directory that kvd would use by default.
std::string DataDirOf(const RestoreArguments& arguments) {
  std::string data_dir = arguments.data_dir;
  if (data_dir.empty() && !arguments.name && !Quirks().etcd_variables) {
    data_dir = EnvironmentVariable("KVD_DATA_DIR");
  }
  if (data_dir.empty()) {
    data_dir =
        arguments.name.value_or("default") + (Quirks().restore_uses_etcd_layout ? ".etcd" : ".kvd");
  }
  return std::string(WithoutTrailingSlashes(data_dir));
}

// Locks `data_dir` against concurrent restores. A stream has to be saved in that directory, so
// `from_stream` creates it. Otherwise a missing directory is neither created nor locked, because
// the backup must be verified first.
absl::StatusOr<Descriptor> LockForRestore(const std::string& data_dir, bool from_stream) {
  if (from_stream) RETURN_IF_ERROR(CreateDirectories(OwnerEnv(), data_dir));
  Descriptor lock(open(data_dir.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (flock(lock.get(), LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK) return lock;
  return Aborted("another restore into {} is running; wait for it to finish, or stop it", data_dir);
}

// When root restores into another user's directory, deletes the leftovers of an interrupted restore
// up front, since RemoveDirectory would follow symlinks that the user has planted there. Errors are
// ignored, because the restore itself reports files that remain.
void ClearUnfinishedRestore(const std::string& data_dir) {
  const OwnedPath unfinished(fmt::format("{}/{}", data_dir, kUnfinishedRestore));
  if (unfinished.user() == 0 || !CheckRestoreTarget(OwnerEnv(), data_dir).ok()) return;
  unfinished.Call([](const char* name) {
    std::error_code ignored;
    // If the directory existed, recreate it empty, because it keeps kvd from starting without data.
    return std::filesystem::remove_all(name, ignored) == 0 ? 0 : mkdir(name, S_IRWXU);
  });
}

}  // namespace

void CreatePrivateFiles() { umask(077); }

Outcome RunRestore(const RestoreArguments& arguments, RestoreSource source,
                   const Restore& restore) {
  const bool is_live_import = source == RestoreSource::kRunningEtcd;
  ASSIGN_OR_RETURN(RestoreOptions options, RestoreOptionsFrom(arguments, source));
  const std::string& list = arguments.initial_cluster;
  std::vector<ListedMember> members;
  if (const absl::Status read = ReadMemberList(list, members); !list.empty() && !read.ok()) {
    return InvalidArgument("--initial-cluster=\"{}\": {}", list, Message(read));
  }
  const auto exists = [](const std::string& path) { return access(path.c_str(), F_OK) == 0; };
  const std::string configured_dir = DataDirOf(arguments);
  const std::string data_dir =
      ResolveDataDirectory(configured_dir, Quirks().restore_uses_etcd_layout, exists);
  // In etcd's layout, kvd's files go into a subdirectory. If that is new, check the outer
  // directory.
  if (data_dir != configured_dir && !exists(data_dir)) {
    RETURN_IF_ERROR(AsGeneralError(CheckRestoreTarget(OwnerEnv(), configured_dir)));
  }

  CreatePrivateFiles();
  const absl::StatusOr<Descriptor> lock =
      LockForRestore(data_dir, is_live_import || source == RestoreSource::kStandardInput);
  if (!lock.ok()) return Fail(kError, Message(lock.status()));
  ClearUnfinishedRestore(data_dir);
  const bool server_is_waiting = IsRestoreRequested(OwnerEnv(), data_dir).value_or(false);
  const absl::StatusOr<SnapshotInfo> snapshot = restore(data_dir, options);
  if (!snapshot.ok()) return Fail(kError, Message(snapshot.status()));
  for (const std::string& warning : snapshot->warnings) Warn(warning);
  if (data_dir != configured_dir) {
    RETURN_IF_ERROR(AsGeneralError(PrepareEtcdLayout(OwnerEnv(), configured_dir, "").status()));
  }
  const SnapshotFileHeader& header = snapshot->header;
  const Revision first =
      options.from_clock
          ? FirstRevisionAt(absl::Now(), std::max(header.revision, options.above))
          : header.revision + static_cast<Revision>(options.BumpFor(header.revision));
  const Revision next = first + 1;
  if (next <= options.above) {
    Warn(
        fmt::format("a cluster under this URL has reached revision {}, so its clients will miss "
                    "changes; restart them, or restore again without --bump-revision=0",
                    options.above));
  }
  std::string text = fmt::format(
      "Restored {} keys at revision {} of {} into {}; the next revision will be {}{}.\n",
      header.keys, header.revision, OriginOf(header.cluster_id), configured_dir, next,
      options.from_clock ? " or higher, depending on when the cluster starts" : "");
  if (Quirks().etcd_output) {  // etcdutl prints nothing on standard output.
    std::fputs(text.c_str(), stderr);
    return kOk;
  }
  JsonFields fields = {{"data_dir", data_dir},
                       {"keys", header.keys},
                       {"revision", header.revision},
                       {"next_revision", next}};
  if (!is_live_import && source != RestoreSource::kBackup) {
    text += fmt::format("Snapshot SHA-256: {}\n", snapshot->sha256);
    fields.emplace_back("sha256", snapshot->sha256);
  }
  text +=
      server_is_waiting
          ? "The waiting kvd process will now bootstrap the cluster.\n"
          : fmt::format(
                "Next: start kvd with --data-dir={}. It bootstraps a new cluster once all members "
                "in its --initial-cluster or --join are up. Each of {} an empty data directory.\n",
                data_dir, is_live_import ? "the others needs" : "them needs this backup or");
  PrintResult(arguments, text, fields);
  return kOk;
}

}  // namespace kv::kvctl
