// The commands `kvctl snapshot save|status|restore|convert`.
#include <fmt/format.h>
#include <rocksdb/env.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <memory>
#include <string>

#include "base/quoting.h"
#include "base/status.h"
#include "client/cpp/admin_methods.h"
#include "client/kvctl/backup/commands.h"
#include "client/kvctl/backup/download.h"
#include "client/kvctl/backup/live_import.h"
#include "client/kvctl/backup/restoring.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/files/owner_env.h"
#include "client/kvctl/remote/session.h"
#include "server/ops/backup/restore.h"
#include "storage/etcd/export.h"
#include "storage/etcd/import.h"
#include "storage/etcd/summary.h"
#include "storage/snapshot/restore.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::kvctl {
namespace {

// A member that can send a snapshot.
struct SnapshotSource {
  std::unique_ptr<client::RpcClient> client;
  std::optional<std::string> warning = {};  // Set if the member's state might be stale.
};

// Returns the first member that completes a linearizable read, which proves that it has all
// acknowledged writes. If none does, returns the voter with the highest applied index, and a
// warning.
SnapshotSource ChooseSnapshotSource(const Session& session) {
  constexpr absl::Duration kQuorumTimeout = absl::Seconds(3);  // Long enough for an election.
  const client::CallOptions call{
      .timeout = std::min(session.call_options().timeout, kQuorumTimeout), .diagnose = false};
  pb::RangeRequest read;
  read.set_key("a");  // The key need not exist.
  read.set_count_only(true);
  SnapshotSource best{.client = session.Connect(),
                      .warning =
                          "no member confirmed in time that it is up to date, so the snapshot may "
                          "be missing acknowledged writes"};
  uint64_t best_index = 0;
  for (const std::string& endpoint : session.options().endpoints) {
    auto member = session.Connect(endpoint);
    if (!member.ok()) continue;
    const absl::Status confirmed = (*member)->CallAndWait(client::kRange, read, call).status;
    if (confirmed.ok()) return {.client = *std::move(member)};
    const auto status = (*member)->CallAndWait(client::kStatus, {}, call).response;
    if (status.islearner() || status.raftappliedindex() <= best_index) continue;
    best_index = status.raftappliedindex();
    const int64_t time_ms =
        (*member)->CallAndWait(client::kNodeStatus, {}, call).response.log().time_ms();
    best.warning = fmt::format(
        "{} {}, so the snapshot may be missing acknowledged writes. It is at revision {}, as of "
        "{}. Run \"kvctl recover plan\" to find the latest state",
        endpoint,
        status.leader() == 0
            ? "has no leader"
            : fmt::format("could not confirm that it is up to date ({})", Message(confirmed)),
        status.header().revision(),
        time_ms == 0 ? "an unknown time" : backup::TimeText(absl::FromUnixMillis(time_ms)));
    best.client = *std::move(member);
  }
  return best;
}

Outcome SaveSnapshot(const Arguments& arguments) {
  if (arguments.rest.size() != 1) return InvalidArgument("snapshot save expects one argument");
  const std::string& path = arguments.rest.front();
  if (path == "-" && isatty(STDOUT_FILENO) != 0) {
    return InvalidArgument("standard output is a terminal; redirect it to a file or pipe");
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  if (path != "-" && access(path.c_str(), F_OK) == 0) {
    RETURN_IF_ERROR(session.Confirm(fmt::format("Overwrite {}", ShellQuoted(path))));
  }
  CreatePrivateFiles();
  // The download time depends on the size of the store, so there is no default timeout.
  const absl::Duration timeout = session.TimeoutOr(absl::InfiniteDuration());
  const SnapshotSource source = ChooseSnapshotSource(session);
  const auto version = DownloadSnapshot(*source.client, path, timeout, ProgressLine().Reporter());
  if (!FlushOutput().ok()) return kInputOutput;  // main() reports the error.
  if (!version.ok())
    return Fail(ExitCodeOf(version.status(), kInterrupted), Message(version.status()));
  if (source.warning) Warn(*source.warning);
  if (path == "-") return kOk;
  std::string text = fmt::format("Snapshot saved at {}\n", path);
  if (!version->empty()) text += fmt::format("Server version {}\n", *version);
  PrintResult(arguments, text, {{"file", path}, {"version", *version}});
  return kOk;
}

Outcome ShowSnapshotStatus(const Arguments& arguments) {
  if (arguments.rest.size() != 1) {
    return InvalidArgument("snapshot status requires exactly one argument");
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenOffline(arguments));
  RETURN_IF_ERROR(session.CanShow(SnapshotStatus()));
  const std::string& path = arguments.rest.front();
  if (IsEtcdFile(rocksdb::Env::Default(), path)) {
    const absl::StatusOr<EtcdSummary> file = SummarizeEtcdFile(rocksdb::Env::Default(), path);
    RETURN_IF_ERROR(AsGeneralError(file.status()));
    Print(*Show(SnapshotStatus{file->hash, file->last_row, file->keys, file->bytes, file->version},
                session.style()));
    return kOk;
  }
  absl::StatusOr<SnapshotInfo> snapshot =
      ReadSnapshotFile(rocksdb::Env::Default(), path, CheckSha256::kYes);
  if (!snapshot.ok()) return Fail(kError, Message(snapshot.status()));
  const absl::Status restorable =
      CheckCanApply(path, snapshot->header.cluster_version, kMaxClusterVersion);
  if (!restorable.ok()) Warn(Text(restorable));
  const SnapshotStatus status{.hash = snapshot->crc32c,
                              .revision = snapshot->header.revision,
                              .keys = snapshot->header.keys,
                              .bytes = snapshot->bytes,
                              .version = std::string(kSnapshotFileVersion)};
  Print(*Show(status, session.style()));
  return kOk;
}

absl::Status SpoolStandardInput(const std::string& path, ProgressLine& line) {
  ASSIGN_OR_RETURN(OutputFile file, OutputFile::Create(OwnerEnv(), path));
  std::string buffer(size_t{1} << 20, '\0');
  for (uint64_t bytes = 0;;) {
    const ssize_t count = read(STDIN_FILENO, buffer.data(), buffer.size());
    if (count < 0) return UnknownError("cannot read standard input: {}", std::strerror(errno));
    if (count == 0 && bytes == 0) {
      return InvalidArgument(
          "standard input is empty; pipe the snapshot into it (\"kubectl exec\" requires -i)");
    }
    if (count == 0) return file.Finish();
    RETURN_IF_ERROR(file.Append({buffer.data(), static_cast<size_t>(count)}));
    bytes += static_cast<uint64_t>(count);
    line.Show(fmt::format("{} MiB received", bytes >> 20));
  }
}

struct SnapshotRestoreArguments : RestoreArguments {
  bool follow =
      Bind(&follow, "follow", "restore from a running etcd and follow its changes until Ctrl-C");
  bool skip_hash_check =
      Bind(&skip_hash_check, "skip-hash-check", "skip verifying the file's SHA-256 checksum");
  std::string wal_dir =
      Bind(&wal_dir, "wal-dir", "ignored; the log is stored in the data directory");
};

absl::StatusOr<SnapshotInfo> RestoreFile(const SnapshotRestoreArguments& arguments,
                                         const std::string& data_dir,
                                         const RestoreOptions& restore_options) {
  rocksdb::Env* const env = OwnerEnv();
  ProgressLine line;
  const auto restore = [&](const std::string& path) {
    const ImportOptions options{
        .check = arguments.skip_hash_check ? CheckSha256::kNo : CheckSha256::kYes,
        .history = !restore_options.mark_compacted,
        .progress = line.Reporter()};
    return PrepareRestore(env, backup::WithVersionCheck(OpenSnapshotFile(env, path, options)),
                          data_dir, restore_options, arguments.initial_cluster);
  };
  if (arguments.rest.front() != "-") return restore(arguments.rest.front());

  // Restoring needs random access to the snapshot, so spool the stream to disk first.
  RETURN_IF_ERROR(CheckRestoreTarget(env, data_dir));
  RETURN_IF_ERROR(BeginRestore(env, data_dir).status());
  const std::string spooled = fmt::format("{}/{}", data_dir, kRestoreDownloadFile);
  const absl::Status received = SpoolStandardInput(spooled, line);
  absl::StatusOr<SnapshotInfo> snapshot = received.ok() ? restore(spooled) : received;
  RemoveFile(env, spooled).IgnoreError();
  return snapshot;
}

absl::StatusOr<SnapshotInfo> RestoreFollowing(RestoreArguments arguments,
                                              const std::string& data_dir) {
  // Read the KVCTL_… variables here, because main() skips them for offline commands.
  RETURN_IF_ERROR(AddKvctlVariables(arguments, Warn));
  ASSIGN_OR_RETURN(const Session session, Session::OpenAt(arguments, arguments.rest.front()));
  CatchInterrupts();
  // Let SIGTERM kill the process instead of completing the restore, because only Ctrl-C confirms
  // that the writers have stopped.
  std::signal(SIGTERM, SIG_DFL);
  return RunLiveImport(session, data_dir, arguments.initial_cluster);
}

Outcome RestoreSnapshot(const SnapshotRestoreArguments& given) {
  SnapshotRestoreArguments arguments = given;
  if (arguments.rest.size() != 1) {
    return InvalidArgument("snapshot restore requires exactly one argument");
  }
  if (!arguments.wal_dir.empty()) Warn("--wal-dir is ignored: kvd keeps its log in --data-dir");
  if (Quirks().restore_assumes_one_member && !arguments.follow &&
      arguments.initial_cluster.empty()) {
    // Use etcdutl's default, which is a single-member cluster.
    arguments.initial_cluster = "default=http://localhost:2380";
  }
  const std::string& source = arguments.rest.front();
  if (!arguments.follow && (source.starts_with("http://") || source.starts_with("https://"))) {
    return InvalidArgument(
        "{} is not a file; add --follow to restore from a running cluster, or save a snapshot "
        "first",
        source);
  }
  if (source == "-" && isatty(STDIN_FILENO) != 0) {
    return InvalidArgument("standard input is a terminal; pipe the snapshot into it");
  }
  if (arguments.follow) {
    return RunRestore(arguments, RestoreSource::kRunningEtcd,
                      [&](const std::string& data_dir, const RestoreOptions&) {
                        return RestoreFollowing(arguments, data_dir);
                      });
  }
  return RunRestore(arguments, source == "-" ? RestoreSource::kStandardInput : RestoreSource::kFile,
                    std::bind_front(RestoreFile, std::cref(arguments)));
}

struct ConvertArguments : Arguments {
  std::string to = Bind(&to, "to", "output format: etcd", "", 0, "etcd");
};

Outcome ConvertSnapshot(const ConvertArguments& arguments) {
  if (arguments.to != "etcd") return InvalidArgument("snapshot convert requires --to=etcd");
  const std::string& path = arguments.rest[0];
  const std::string& target = arguments.rest[1];
  if (path == "-" || target == "-") {
    return InvalidArgument(
        "snapshot convert cannot use standard input or output; specify two files");
  }
  if (IsEtcdFile(OwnerEnv(), path)) {
    return Fail(kError,
                fmt::format("{} is already in etcd's format and needs no conversion", path));
  }
  CreatePrivateFiles();
  CatchInterrupts();  // An interrupt must not leave temporary files behind.
  ProgressLine line;
  const auto snapshot = ConvertToEtcd(OwnerEnv(), path, target, line.Reporter());
  if (!snapshot.ok()) return Fail(kError, Message(snapshot.status()));
  for (const std::string& warning : snapshot->warnings) Warn(warning);
  PrintResult(
      arguments,
      fmt::format("Converted {} keys at revision {} into {}.\n"
                  "Next: run \"etcdutl snapshot restore {}\" for each etcd member.\n",
                  snapshot->header.keys, snapshot->header.revision, target, target),
      {{"file", target}, {"keys", snapshot->header.keys}, {"revision", snapshot->header.revision}});
  return kOk;
}

Command RestoreCommand() {
  return {
      .name = "restore",
      .summary = "Restore a kvd or etcd snapshot into a new data directory",
      .arguments = "<filename | - | endpoints>",
      .text =
          "The source is a snapshot from kvd or etcd 3.4 to 3.7, or the data directory of a\n"
          "stopped etcd. Use - to read the snapshot from standard input.\n\n"
          "Restore the same snapshot on one or more members, leave the other data directories\n"
          "empty, and start all members. They bootstrap a new cluster with the snapshot's keys,\n"
          "leases and users.\n\n"
          "By default, the revision is bumped and older revisions are marked as compacted, so\n"
          "that existing clients notice the restore and reload their data. (etcdutl does this\n"
          "only with --bump-revision.) For a migration, use --bump-revision=0 if all clients\n"
          "stopped writing before the snapshot was taken.\n\n"
          "With --follow, the source is a running etcd. kvctl imports the data while etcd\n"
          "stays online, then copies each later change, preserving its revision. Stop all\n"
          "writers and press Ctrl-C to finish at etcd's current revision. Run this on one\n"
          "member only.\n\n"
          "Examples:\n"
          "  kvctl snapshot restore backup.db --data-dir=/var/lib/kvd\n"
          "  kvctl snapshot restore https://etcd:2379 --follow --cacert=ca.crt "
          "--data-dir=/var/lib/kvd",
      .flags = {{"initial-cluster-token", cli::Type::kString,
                 "ignored; a new cluster gets random IDs"},
                {"initial-advertise-peer-urls", cli::Type::kString,
                 "ignored; the URLs come from --initial-cluster"},
                {"initial-memory-map-size", cli::Type::kString, "ignored; kvd does not use mmap"}},
      .run = RestoreSnapshot,
      .offline = true};
}

}  // namespace

Command SnapshotCommand() {
  const Command save{
      .name = "save",
      .summary = "Save a snapshot of the cluster's data to a file",
      .arguments = "<filename | ->",
      .text =
          "Downloads one member's data at a single revision. The file is created only once the\n"
          "download is complete and its SHA-256 checksum matches. There is no timeout unless you\n"
          "set --command-timeout. With -, the snapshot goes to standard output, so check the\n"
          "exit code to know whether it is complete.\n\n"
          "Examples:\n"
          "  kvctl snapshot save backup.db",
      .run = SaveSnapshot};
  const Command status{.name = "status",
                       .summary = "Verify a snapshot file and show a summary",
                       .arguments = "<filename>",
                       .text =
                           "Columns: hash, revision, total keys, total size, version, as in "
                           "etcdutl.",
                       .run = ShowSnapshotStatus};
  const Command convert{
      .name = "convert",
      .summary = "Convert a kvd snapshot to etcd's format",
      .arguments = "<filename> <new filename>",
      .text =
          "The new file has the same keys, revisions, leases and users, and can be restored with\n"
          "etcdutl 3.6 or 3.7. The output directory needs free space of about twice the\n"
          "snapshot's size for temporary files.\n\n"
          "Examples:\n"
          "  kvctl snapshot convert backup.db --to etcd etcd.db",
      .run = WithUsageCheck(ConvertSnapshot),
      .offline = true};
  return {.name = "snapshot",
          .summary = "Save, verify, restore and convert snapshots",
          .children = {convert, RestoreCommand(), save, status}};
}

}  // namespace kv::kvctl
