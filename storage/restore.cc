#include "storage/restore.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/status.h"
#include "storage/files.h"

namespace kv {
namespace {

constexpr std::string_view kRestoreKind = "kvd restore";
constexpr std::string_view kDirectory = "restore";
constexpr std::string_view kUnfinished = "restore.part";
// Far more than any cluster reaches, and far below the maximum of the type.
constexpr uint64_t kRevisionMax = uint64_t{1} << 62;

std::string DirectoryIn(const std::string& data_dir) {
  return fmt::format("{}/{}", data_dir, kDirectory);
}
std::string UnfinishedIn(const std::string& data_dir) {
  return fmt::format("{}/{}", data_dir, kUnfinished);
}
std::string OrderIn(const std::string& restore) { return restore + "/ORDER"; }
std::string SnapshotIn(const std::string& restore) { return restore + "/snapshot"; }

Record Encode(const RestoreOrder& order) {
  Record record{.kind = std::string(kRestoreKind)};
  PutU64(record.body, order.cluster_id);
  PutU64(record.body, static_cast<uint64_t>(order.revision));
  PutU64(record.body, order.bump);
  PutU8(record.body, order.mark_compacted ? 1 : 0);
  PutBytes(record.body, order.sha256);
  return record;
}

absl::StatusOr<RestoreOrder> Decode(const Record& record, const std::string& path) {
  ByteReader reader(record.body);
  RestoreOrder order;
  order.cluster_id = reader.U64();
  order.revision = static_cast<Revision>(reader.U64());
  order.bump = reader.U64();
  order.mark_compacted = reader.U8() != 0;
  order.sha256 = std::string(reader.Bytes());
  if (!record.WasReadBy(reader)) {
    return MakeStatus(absl::StatusCode::kDataLoss,
                      "{} is damaged: it has the wrong length; empty the data directory and run "
                      "\"kvctl snapshot restore\" again",
                      path);
  }
  return order;
}

absl::Status CheckEmpty(rocksdb::Env* env, const std::string& data_dir) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, data_dir));
  if (!exists) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, data_dir));
  for (const std::string& name : names) {
    // The root directory of a file system has a lost+found.
    if (name == "lost+found") continue;
    // An interrupted restore may have left these, and the temporary file of the second.
    if (name == kUnfinished || name.starts_with(kInitialClusterFile)) continue;
    return MakeStatus(absl::StatusCode::kFailedPrecondition,
                      "cannot restore the backup: the data directory {} is not empty (it has {}); "
                      "use an empty data directory",
                      data_dir, name);
  }
  return absl::OkStatus();
}

// Verifies the backup and unpacks it into restore.part. Completes `order`.
absl::StatusOr<Backup> Unpack(rocksdb::Env* env, const std::string& path, SumCheck check,
                              const std::string& data_dir, RestoreOrder& order) {
  ASSIGN_OR_RETURN(Backup backup, ReadBackup(env, path, check));
  order.cluster_id = backup.header.cluster_id;
  order.revision = backup.header.revision;
  order.sha256 = backup.sha256;
  if (order.bump > kRevisionMax - std::min(kRevisionMax, static_cast<uint64_t>(order.revision))) {
    return MakeStatus(absl::StatusCode::kInvalidArgument,
                      "the revision {} of the backup cannot be raised by {}: the maximum is {}; "
                      "use a lower --bump-revision",
                      order.revision, order.bump, kRevisionMax);
  }
  RETURN_IF_ERROR(CreateDirectories(env, data_dir));
  ASSIGN_OR_RETURN(const std::string snapshot, BeginRestore(env, data_dir));
  RETURN_IF_ERROR(ReadBackup(env, path, SumCheck::kNo, snapshot).status());
  return backup;
}

}  // namespace

std::string RestoreOrder::Describe() const {
  return fmt::format("SHA-256 {}, revision {}, bump {}{}", sha256, revision, bump,
                     mark_compacted ? "" : ", with history");
}

absl::StatusOr<Backup> PrepareRestore(rocksdb::Env* env, const std::string& path, SumCheck check,
                                      const std::string& data_dir, RestoreOrder order,
                                      std::string_view initial_cluster) {
  RETURN_IF_ERROR(CheckEmpty(env, data_dir));
  ASSIGN_OR_RETURN(Backup backup, Unpack(env, path, check, data_dir, order));
  const std::string list = fmt::format("{}/{}", data_dir, kInitialClusterFile);
  RETURN_IF_ERROR(initial_cluster.empty()
                      ? RemoveFile(env, list)
                      : WriteFileAtomically(env, list, fmt::format("{}\n", initial_cluster)));
  RETURN_IF_ERROR(FinishRestore(env, data_dir, order));
  return backup;
}

absl::StatusOr<Backup> AddRestore(rocksdb::Env* env, const std::string& path, SumCheck check,
                                  const std::string& data_dir, RestoreOrder order) {
  ASSIGN_OR_RETURN(Backup backup, Unpack(env, path, check, data_dir, order));
  RETURN_IF_ERROR(FinishRestore(env, data_dir, order));
  return backup;
}

absl::StatusOr<std::string> BeginRestore(rocksdb::Env* env, const std::string& data_dir) {
  RETURN_IF_ERROR(AbandonRestore(env, data_dir));
  const std::string unfinished = UnfinishedIn(data_dir);
  RETURN_IF_ERROR(CreateDirectory(env, unfinished));
  return SnapshotIn(unfinished);
}

absl::Status AbandonRestore(rocksdb::Env* env, const std::string& data_dir) {
  return RemoveDirectory(env, UnfinishedIn(data_dir));
}

absl::Status FinishRestore(rocksdb::Env* env, const std::string& data_dir,
                           const RestoreOrder& order) {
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
                      "{} was left by an interrupted restore; run \"kvctl snapshot restore\" "
                      "again, or remove the directory to start without the backup",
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
  ASSIGN_OR_RETURN(const RestoreOrder order, Decode(*record, path));
  return PendingRestore{.order = order, .snapshot = SnapshotIn(restore)};
}

absl::Status RemoveRestore(rocksdb::Env* env, const std::string& data_dir) {
  RETURN_IF_ERROR(AbandonRestore(env, data_dir));
  return RemoveDirectory(env, DirectoryIn(data_dir));
}

}  // namespace kv
