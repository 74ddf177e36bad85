#include "storage/snapshot/restore.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr std::string_view kRestoreKind = "kvd restore";
constexpr std::string_view kDirectory = "restore";
constexpr std::string_view kWanted = "restore.wanted";

std::string DirectoryIn(const std::string& data_dir) {
  return fmt::format("{}/{}", data_dir, kDirectory);
}
std::string UnfinishedIn(const std::string& data_dir) {
  return fmt::format("{}/{}", data_dir, kUnfinishedRestore);
}
std::string WantedIn(const std::string& data_dir) {
  return fmt::format("{}/{}", data_dir, kWanted);
}
std::string OrderIn(const std::string& restore) { return restore + "/ORDER"; }
std::string SnapshotIn(const std::string& restore) { return restore + "/snapshot"; }

Record Encode(const RestoreOptions& order) {
  Record record{.kind = std::string(kRestoreKind)};
  PutU64(record.body, order.cluster_id);
  PutU64(record.body, static_cast<uint64_t>(order.revision));
  PutU64(record.body, order.bump);
  PutU8(record.body, order.mark_compacted ? 1 : 0);
  PutBytes(record.body, order.sha256);
  PutU8(record.body, order.checksums == Checksums::kAllFiles ? 1 : 0);
  PutU32(record.body, order.machine_version);
  return record;
}

absl::StatusOr<RestoreOptions> Decode(const Record& record, const std::string& path) {
  ByteReader reader(record.body);
  RestoreOptions order;
  order.cluster_id = reader.U64();
  order.revision = static_cast<Revision>(reader.U64());
  order.bump = reader.U64();
  order.mark_compacted = reader.U8() != 0;
  order.sha256 = std::string(reader.Bytes());
  order.checksums = reader.U8() != 0 ? Checksums::kAllFiles : Checksums::kSmallFiles;
  order.machine_version = reader.U32();
  if (!record.WasReadBy(reader)) {
    return MakeStatus(absl::StatusCode::kDataLoss,
                      "{} is damaged: it has the wrong length; empty the data directory and run "
                      "\"kvctl snapshot restore\" again",
                      path);
  }
  return order;
}

absl::Status CheckFreeSpace(rocksdb::Env* env, const std::string& data_dir, uint64_t needed) {
  std::string existing = data_dir;
  while (env->FileExists(existing).IsNotFound() && ParentDirectory(existing) != existing) {
    existing = ParentDirectory(existing);
  }
  uint64_t free = 0;
  // Some file systems cannot tell. A full disk is then reported when it is written.
  if (!env->GetFreeSpace(existing, &free).ok() || free >= needed) return absl::OkStatus();
  return MakeStatus(absl::StatusCode::kResourceExhausted,
                    "cannot restore the backup: it needs about {} MiB, but the disk of {} has "
                    "only {} MiB free; free some space, or use a larger disk",
                    (needed >> 20) + 1, data_dir, free >> 20);
}

// Verifies the source and unpacks it into restore.part. Completes `options`.
absl::StatusOr<SnapshotInfo> Unpack(rocksdb::Env* env, const SnapshotExtractor& read,
                                    const std::string& data_dir, RestoreOptions& order) {
  ASSIGN_OR_RETURN(const SnapshotInfo verified, read({}));
  const Revision revision = verified.header.revision;
  if (order.BumpFor(revision) >
      static_cast<uint64_t>(kRevisionMax - std::min(kRevisionMax, revision))) {
    return MakeStatus(absl::StatusCode::kInvalidArgument,
                      "the revision {} of the backup cannot be raised by {}: the maximum is {}; "
                      "use a lower --bump-revision",
                      revision, order.BumpFor(revision), kRevisionMax);
  }
  // The files of an interrupted restore are removed first, so that their space counts as free.
  ASSIGN_OR_RETURN(const bool remains, FileExists(env, UnfinishedIn(data_dir)));
  if (remains) RETURN_IF_ERROR(BeginRestore(env, data_dir).status());
  RETURN_IF_ERROR(CheckFreeSpace(env, data_dir, verified.extracted_bytes));
  RETURN_IF_ERROR(CreateDirectories(env, data_dir));
  ASSIGN_OR_RETURN(const std::string snapshot, BeginRestore(env, data_dir));
  ASSIGN_OR_RETURN(SnapshotInfo backup, read(snapshot));
  if (backup.sha256.empty()) backup.sha256 = verified.sha256;
  order.cluster_id = backup.header.cluster_id;
  order.revision = backup.header.revision;
  order.bump = order.BumpFor(order.revision);
  order.sha256 = backup.sha256;
  order.checksums = backup.checksums;
  order.machine_version = backup.header.machine_version;
  return backup;
}

}  // namespace

uint64_t RestoreOptions::BumpFor(Revision restored) const {
  const Revision highest = std::min(above, kRevisionMax);
  if (bump == 0 || highest <= restored) return bump;
  return ((static_cast<uint64_t>(highest - restored) + bump / 2) / bump + 1) * bump;
}

std::string RestoreOptions::Describe() const {
  return fmt::format("SHA-256 {}, revision {}, bump {}{}", sha256, revision, bump,
                     mark_compacted ? "" : ", with history");
}

absl::Status CheckRestoreTarget(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, data_dir));
  ASSIGN_OR_RETURN(const bool requested, IsRestoreRequested(env, data_dir));
  if (!exists || requested) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, data_dir));
  if (std::ranges::count(names, "member") > 0) {
    return MakeStatus(absl::StatusCode::kFailedPrecondition,
                      "cannot restore the backup: the data directory {} is not empty (it has the "
                      "data of a member); "
                      "stop that member and move its files aside, or use another directory",
                      data_dir);
  }
  for (const std::string& name : names) {
    // The root directory of a file system has a lost+found.
    if (name == "lost+found") continue;
    // An interrupted restore may have left these files, and their temporary copies.
    if (name == kUnfinishedRestore || name.starts_with(kInitialClusterFile)) continue;
    if (name.starts_with(kRestoreDownloadFile)) continue;
    const bool waits = std::ranges::count(names, "identity") > 0;
    return MakeStatus(absl::StatusCode::kFailedPrecondition,
                      "cannot restore the backup: the data directory {} is not empty (it has {}); "
                      "use an empty data directory{}",
                      data_dir, name,
                      waits ? ". With --restore-from=-, send the backup to the member whose log "
                              "says \"waiting for a backup\""
                            : "");
  }
  return absl::OkStatus();
}

absl::StatusOr<bool> RequestRestore(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool prepared, FileExists(env, DirectoryIn(data_dir)));
  ASSIGN_OR_RETURN(const bool marked, FileExists(env, WantedIn(data_dir)));
  if (prepared && marked) RETURN_IF_ERROR(RemoveFile(env, WantedIn(data_dir)));
  if (!prepared && !marked) RETURN_IF_ERROR(WriteFileAtomically(env, WantedIn(data_dir), ""));
  return prepared;
}

absl::StatusOr<bool> IsRestoreRequested(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool marked, FileExists(env, WantedIn(data_dir)));
  ASSIGN_OR_RETURN(const bool prepared, FileExists(env, DirectoryIn(data_dir)));
  // The mark stays if the member was restarted without --restore-from, and began with empty data.
  ASSIGN_OR_RETURN(const bool has_data, FileExists(env, data_dir + "/member"));
  return marked && !prepared && !has_data;
}

absl::StatusOr<SnapshotInfo> PrepareRestore(rocksdb::Env* env, const SnapshotExtractor& read,
                                            const std::string& data_dir, RestoreOptions order,
                                            std::string_view initial_cluster) {
  RETURN_IF_ERROR(CheckRestoreTarget(env, data_dir));
  ASSIGN_OR_RETURN(SnapshotInfo backup, Unpack(env, read, data_dir, order));
  // A kvd may have started there during the verification.
  RETURN_IF_ERROR(CheckRestoreTarget(env, data_dir));
  const std::string list = fmt::format("{}/{}", data_dir, kInitialClusterFile);
  RETURN_IF_ERROR(initial_cluster.empty()
                      ? RemoveFile(env, list)
                      : WriteFileAtomically(env, list, fmt::format("{}\n", initial_cluster)));
  RETURN_IF_ERROR(FinishRestore(env, data_dir, order));
  return backup;
}

absl::StatusOr<SnapshotInfo> AddRestore(rocksdb::Env* env, const SnapshotExtractor& read,
                                        const std::string& data_dir, RestoreOptions order) {
  ASSIGN_OR_RETURN(SnapshotInfo backup, Unpack(env, read, data_dir, order));
  RETURN_IF_ERROR(FinishRestore(env, data_dir, order));
  return backup;
}

absl::StatusOr<std::string> BeginRestore(rocksdb::Env* env, const std::string& data_dir) {
  // The directory of an earlier attempt stays, so that kvd never starts without the restored data.
  const std::string unfinished = UnfinishedIn(data_dir);
  RETURN_IF_ERROR(CreateDirectory(env, unfinished));
  RETURN_IF_ERROR(RemoveDirectory(env, SnapshotIn(unfinished)));
  return SnapshotIn(unfinished);
}

absl::Status AbandonRestore(rocksdb::Env* env, const std::string& data_dir) {
  return RemoveDirectory(env, UnfinishedIn(data_dir));
}

absl::Status FinishRestore(rocksdb::Env* env, const std::string& data_dir,
                           const RestoreOptions& order) {
  const std::string unfinished = UnfinishedIn(data_dir);
  const std::string restore = DirectoryIn(data_dir);
  RETURN_IF_ERROR(WriteRecord(env, OrderIn(unfinished), Encode(order)));
  return Rename(env, unfinished, restore);
}

absl::StatusOr<std::optional<PendingRestore>> FindRestore(rocksdb::Env* env,
                                                          const std::string& data_dir) {
  const std::string restore = DirectoryIn(data_dir);
  const std::string unfinished = UnfinishedIn(data_dir);
  ASSIGN_OR_RETURN(const bool interrupted, FileExists(env, unfinished));
  if (interrupted) {
    return MakeStatus(absl::StatusCode::kFailedPrecondition,
                      "{} was left by an interrupted restore; run the restore again, or remove the "
                      "directory to start without the backup",
                      unfinished);
  }
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, restore));
  if (!exists) return std::nullopt;
  // Make the rename durable before anything depends on it.
  RETURN_IF_ERROR(SyncDirectory(env, data_dir));
  const std::string path = OrderIn(restore);
  ASSIGN_OR_RETURN(const std::optional<Record> record, ReadRecord(env, path, kRestoreKind));
  if (!record) {
    return MakeStatus(
        absl::StatusCode::kDataLoss,
        "{} is missing; empty the data directory and run \"kvctl snapshot restore\" again", path);
  }
  ASSIGN_OR_RETURN(const RestoreOptions order, Decode(*record, path));
  return PendingRestore{.order = order, .snapshot = SnapshotIn(restore)};
}

absl::Status RemoveRestore(rocksdb::Env* env, const std::string& data_dir) {
  RETURN_IF_ERROR(AbandonRestore(env, data_dir));
  return RemoveDirectory(env, DirectoryIn(data_dir));
}

}  // namespace kv
