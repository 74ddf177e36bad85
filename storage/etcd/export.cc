#include "storage/etcd/export.h"

#include <algorithm>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/etcd/etcd_file.h"
#include "storage/etcd/state_builder.h"

namespace kv {
namespace {

// The newest machine version that can be exported. A newer state may have data that would be lost.
constexpr uint32_t kExportedMachineVersion = 3;
constexpr size_t kStepBytes = size_t{4} << 20;
constexpr size_t kStepEvents = 4096;
constexpr size_t kSortBufferBytes = size_t{16} << 20;

// Copies the versions that were live at the compacted revision into `sorted`, keyed by revision.
// etcd's file needs them in revision order, but kvd can iterate over them only in key order.
absl::Status SortOldVersions(const View& compacted, Database& sorted, const OnProgress& progress) {
  WriteSet writes;
  uint64_t done = 0;
  KeyIterator iterator = compacted.NewIterator(KeyRange::Everything(), Direction::kAscending);
  while (iterator.Next()) {
    ++done;
    if (iterator.record().mod == compacted.revision()) continue;  // WriteHistory adds this version.
    if (!iterator.ReadValue()) break;
    RecordView record = iterator.record();
    record.apart = {};
    std::string row;
    PutBytes(row, iterator.key());
    AppendKeyRecord(row, record);
    writes.Put(HistoryKey(record.mod, record.sub), row);
    if (writes.bytes() < kStepBytes) continue;
    RETURN_IF_ERROR(sorted.Write(writes, Sync::kNo));
    writes.Clear();
    RETURN_IF_ERROR(
        progress("sorting", done, static_cast<uint64_t>(compacted.applied_state().keys)));
  }
  RETURN_IF_ERROR(iterator.status());
  return sorted.Write(writes, Sync::kNo);
}

absl::Status WriteOldVersions(const Database& sorted, const AppliedState& applied,
                              EtcdWriter& writer, const OnProgress& progress) {
  uint64_t done = 0;
  size_t step_bytes = 0;
  const auto rows = sorted.View()->Scan(HistoryLower(0), HistoryUpper(applied.compacted));
  for (; rows->Valid(); rows->Next()) {
    ByteReader row(rows->value());
    const std::string_view key = row.Bytes();
    RecordView record;
    if (!DecodeKeyRecord(row.rest(), record)) return DamagedStateError("has a malformed version");
    RETURN_IF_ERROR(writer.Add(key, record));
    ++done;
    step_bytes += rows->value().size();
    if (step_bytes < kStepBytes) continue;
    step_bytes = 0;
    RETURN_IF_ERROR(progress("writing the keys", done, static_cast<uint64_t>(applied.keys)));
  }
  return rows->status();
}

absl::Status WriteHistory(const View& view, EtcdWriter& writer, const OnProgress& progress) {
  const Revision first = std::max<Revision>(view.applied_state().compacted, 1);
  for (Revision next = first;;) {
    ASSIGN_OR_RETURN(const std::vector<RevisionEvents> revisions,
                     view.History(next, kStepEvents, kStepBytes));
    if (revisions.empty()) return absl::OkStatus();
    for (const RevisionEvents& revision : revisions) {
      for (const KeyEvent& event : revision.events) {
        RETURN_IF_ERROR(writer.Add(event.key, ViewOf(*event.record)));
      }
    }
    next = revisions.back().revision + 1;
    RETURN_IF_ERROR(progress("writing the history", static_cast<uint64_t>(next - first),
                             static_cast<uint64_t>(view.revision() + 1 - first)));
  }
}

// Writes the view to `scratch`/etcd.
absl::Status WriteEtcdFile(rocksdb::Env* env, const View& view, const std::string& scratch,
                           EtcdWriter::Trailer trailer, const OnProgress& progress) {
  const AppliedState& applied = view.applied_state();
  ASSIGN_OR_RETURN(EtcdWriter writer, EtcdWriter::Create(env, scratch + "/etcd"));
  if (applied.compacted > 1) {
    DatabaseOptions options;
    options.write_ahead_log = false;
    options.memtable_bytes = kSortBufferBytes;
    ASSIGN_OR_RETURN(const std::unique_ptr<Database> sorted,
                     OpenRocksDatabase(env, scratch + "/sorted", options));
    RETURN_IF_ERROR(SortOldVersions(view.AtRevision(applied.compacted), *sorted, progress));
    RETURN_IF_ERROR(WriteOldVersions(*sorted, applied, writer, progress));
  }
  RETURN_IF_ERROR(RemoveDirectory(env, scratch + "/sorted"));
  RETURN_IF_ERROR(WriteHistory(view, writer, progress));
  EtcdMetadata metadata{.revision = applied.revision, .compacted = applied.compacted, .leases = {}};
  ASSIGN_OR_RETURN(const auto leases, view.Leases());
  for (const auto& [id, lease] : leases) metadata.leases.push_back(lease);
  std::ranges::sort(metadata.leases, {},
                    [](const Lease& lease) { return static_cast<uint64_t>(lease.id); });
  ASSIGN_OR_RETURN(metadata.users, UsersOf(view));
  return writer.Finish(metadata, trailer);
}

absl::StatusOr<SnapshotInfo> ConvertIn(rocksdb::Env* env, const std::string& scratch,
                                       const std::string& path, const std::string& target,
                                       const OnProgress& progress) {
  ASSIGN_OR_RETURN(SnapshotInfo info,
                   ReadSnapshotFile(env, path, SumCheck::kYes, scratch + "/state", progress));
  if (info.header.machine_version > kExportedMachineVersion) {
    return FailedPrecondition(
        "{} needs machine version {}, but this kvctl converts at most version {}; use the kvctl of "
        "the release that made it",
        path, info.header.machine_version, kExportedMachineVersion);
  }
  ASSIGN_OR_RETURN(StateBuilder state, StateBuilder::Open(env, scratch + "/state"));
  ASSIGN_OR_RETURN(const Mvcc* store, state.Read());
  RETURN_IF_ERROR(
      WriteEtcdFile(env, store->Latest(), scratch, EtcdWriter::Trailer::kChecksum, progress));
  RETURN_IF_ERROR(Rename(env, scratch + "/etcd", target));
  if (store->Latest().quotas() != nullptr) info.warnings.emplace_back(kEtcdFormatLacksQuotas);
  return info;
}

}  // namespace

absl::StatusOr<SnapshotInfo> ConvertToEtcd(rocksdb::Env* env, const std::string& path,
                                           const std::string& target, const OnProgress& progress) {
  const std::string scratch = target + ".part";
  for (const std::string& name : {target, scratch}) {
    ASSIGN_OR_RETURN(const bool exists, FileExists(env, name));
    if (!exists) continue;
    return AlreadyExists("{} exists already; remove it, or choose another name for the new file",
                         name);
  }
  RETURN_IF_ERROR(CreateDirectory(env, scratch));
  absl::StatusOr<SnapshotInfo> info = ConvertIn(env, scratch, path, target, progress);
  const absl::Status removed = RemoveDirectory(env, scratch);
  if (info.ok() && !removed.ok()) info->warnings.emplace_back(Message(removed));
  return info;
}

absl::StatusOr<std::unique_ptr<SnapshotFileSource>> ExportToEtcd(rocksdb::Env* env,
                                                                 const View& view,
                                                                 const std::string& scratch,
                                                                 const OnProgress& progress) {
  RETURN_IF_ERROR(CreateDirectory(env, scratch));
  // The source adds the checksum. A sync of this large file would delay the syncs of the log.
  RETURN_IF_ERROR(WriteEtcdFile(env, view, scratch, EtcdWriter::Trailer::kNone, progress));
  ASSIGN_OR_RETURN(const uint64_t bytes, FileBytes(env, scratch + "/etcd"));
  return std::make_unique<SnapshotFileSource>(env, scratch + "/etcd", bytes,
                                              kWrittenStorageVersion);
}

}  // namespace kv
