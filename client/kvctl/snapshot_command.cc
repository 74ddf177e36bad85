// The commands `kvctl snapshot save|status|restore`.
#include <fmt/format.h>
#include <rocksdb/env.h>
#include <sys/stat.h>

#include <string>
#include <string_view>

#include "base/member_list.h"
#include "base/status.h"
#include "client/kvctl/commands.h"
#include "client/kvctl/session.h"
#include "storage/backup.h"
#include "storage/restore.h"

namespace kv::kvctl {
namespace {

constexpr std::string_view kBumpDefault = "1000000000";

// A backup contains all data, so only this user may read it.
void CreatePrivateFiles() { umask(077); }

int FailToSave(const absl::Status& status) { return Fail(kInterrupted, Message(status)); }

Outcome SaveSnapshot(const Arguments& arguments) {
  if (arguments.rest.size() != 1) return Refused("snapshot save expects one argument");
  const std::string& path = arguments.rest.front();
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  CreatePrivateFiles();
  absl::StatusOr<BackupFile> file = BackupFile::Create(rocksdb::Env::Default(), path);
  if (!file.ok()) return FailToSave(file.status());

  client::CallOptions options = session.call_options();
  // The time depends on the size of the store, so there is no default timeout.
  if (!arguments.Given("command-timeout")) options.timeout = absl::InfiniteDuration();
  std::string version;
  auto answer = session.Connect()->StreamAndWait(client::kSnapshot, pb::SnapshotRequest(), options,
                                                 [&](const pb::SnapshotResponse& response) {
                                                   if (version.empty())
                                                     version = response.version();
                                                   return file->Append(response.blob());
                                                 });
  if (!answer.ok()) return Fail(kInterrupted, ErrorText(answer));
  if (absl::Status whole = file->Finish(); !whole.ok()) return FailToSave(whole);
  Print(fmt::format("Snapshot saved at {}\n", path));
  if (!version.empty()) Print(fmt::format("Server version {}\n", version));
  return kOk;
}

Outcome ShowBackupStatus(const Arguments& arguments) {
  if (arguments.rest.size() != 1) return Refused("snapshot status requires exactly one argument");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(BackupStatus()));
  absl::StatusOr<Backup> backup =
      ReadBackup(rocksdb::Env::Default(), arguments.rest.front(), SumCheck::kYes);
  if (!backup.ok()) return Fail(kError, Message(backup.status()));
  const BackupStatus status{.hash = backup->crc32c,
                            .revision = backup->header.revision,
                            .keys = backup->header.keys,
                            .bytes = backup->bytes,
                            .version = std::string(kBackupVersion)};
  Print(*Show(status, session.style()));
  return kOk;
}

Outcome RestoreSnapshot(const Arguments& arguments) {
  if (arguments.rest.size() != 1) return Refused("snapshot restore requires exactly one argument");
  if (arguments.Given("wal-dir")) {
    return Refused("--wal-dir is not supported: kvd keeps its log in the data directory");
  }
  const int64_t bump = arguments.Int("bump-revision");
  const bool mark = arguments.Given("mark-compacted") ? arguments.Bool("mark-compacted") : bump > 0;
  if (bump < 0) return Refused("--bump-revision must not be negative");
  if (mark != (bump > 0)) {
    return Refused(
        "--mark-compacted and --bump-revision must be used together; to keep the revisions, "
        "use only --bump-revision=0");
  }
  const std::string& list = arguments.String("initial-cluster");
  std::vector<ListedMember> members;
  if (const absl::Status read = ReadMemberList(list, members); !list.empty() && !read.ok()) {
    return Refused(fmt::format("--initial-cluster=\"{}\": {}", list, Message(read)));
  }
  std::string data_dir = arguments.String("data-dir");
  if (data_dir.empty()) data_dir = arguments.String("name") + ".kvd";
  while (data_dir.size() > 1 && data_dir.back() == '/') data_dir.pop_back();

  CreatePrivateFiles();
  absl::StatusOr<Backup> backup =
      PrepareRestore(rocksdb::Env::Default(), arguments.rest.front(),
                     arguments.Bool("skip-hash-check") ? SumCheck::kNo : SumCheck::kYes, data_dir,
                     {.bump = static_cast<uint64_t>(bump), .mark_compacted = mark}, list);
  if (!backup.ok()) return Fail(kError, Message(backup.status()));
  Print(fmt::format(
      "Restored {} keys at revision {} of cluster {:x} into {}; the next revision will be {}.\n"
      "The backup has the SHA-256 {}.\n"
      "Next: start kvd with --data-dir={}. It creates a new cluster once all members of its "
      "--initial-cluster or --join are up. Each of them needs this backup or an empty data "
      "directory.\n",
      backup->header.keys, backup->header.revision, backup->header.cluster_id, data_dir,
      backup->header.revision + bump + 1, backup->sha256, data_dir));
  return kOk;
}

}  // namespace

Command SnapshotCommand() {
  const Command save{
      .name = "save",
      .summary = "Saves a backup of the cluster's data to a file",
      .arguments = "<filename>",
      .text =
          "Copies the data of one member at one revision. The file is created only after the whole "
          "backup was\nreceived and its SHA-256 is correct. There is no time limit unless "
          "--command-timeout is given.\n\n"
          "Examples:\n"
          "  kvctl snapshot save backup.db",
      .run = SaveSnapshot};
  const Command status{.name = "status",
                       .summary = "Verifies a backup file and shows its contents",
                       .arguments = "<filename>",
                       .text =
                           "Columns: hash, revision, total keys, total size, version, as in "
                           "etcdutl.",
                       .run = ShowBackupStatus};
  const Command restore{
      .name = "restore",
      .summary = "Restores a backup into a new data directory",
      .arguments = "<filename>",
      .text =
          "Restore the same backup on one member or on several, and leave the data directories of "
          "the others empty.\nThen start all members. They create a new cluster with the keys, "
          "leases and users of the backup.\n\n"
          "By default the revision is raised and older revisions are marked as compacted, so that "
          "clients of the old\ncluster notice the restore and read everything again. (etcdutl does "
          "this only if --bump-revision is set.)\n\n"
          "Examples:\n"
          "  kvctl snapshot restore backup.db --data-dir=/var/lib/kvd",
      .flags = {{.name = "data-dir",
                 .type = FlagType::kString,
                 .help = "directory to create (default: NAME.kvd)"},
                {.name = "name",
                 .type = FlagType::kString,
                 .fallback = "default",
                 .help = "the --name of kvd, for the default of --data-dir"},
                {.name = "bump-revision",
                 .type = FlagType::kInt,
                 .fallback = kBumpDefault,
                 .help = "add this number to the revision"},
                {.name = "mark-compacted",
                 .fallback = "true",
                 .help = "mark old revisions as compacted; required by --bump-revision"},
                {.name = "skip-hash-check", .help = "do not verify the SHA-256 of the file"},
                {.name = "initial-cluster",
                 .type = FlagType::kString,
                 .help = "the members, if kvd is started without --initial-cluster and --join"},
                {.name = "initial-cluster-token",
                 .type = FlagType::kString,
                 .help = "not needed: a new cluster has random IDs"},
                {.name = "initial-advertise-peer-urls",
                 .type = FlagType::kString,
                 .help = "not needed: --initial-cluster has the URLs"},
                {.name = "wal-dir", .type = FlagType::kString, .help = "not supported"}},
      .run = RestoreSnapshot,
      .offline = true};
  return {.name = "snapshot",
          .group = "Cluster",
          .summary = "Saves, verifies and restores backups",
          .children = {restore, save, status}};
}

}  // namespace kv::kvctl
