#include "storage/etcd/export.h"

#include <algorithm>
#include <deque>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/etcd/etcd_file.h"
#include "storage/etcd/state_builder.h"
#include "storage/mvcc/values.h"

namespace kv {
namespace {

// The newest cluster version that can be exported. A newer state may have data that would be lost.
constexpr uint32_t kExportedClusterVersion = 5;
constexpr size_t kStepBytes = size_t{4} << 20;
constexpr size_t kSentBytesMax = size_t{1} << 20;  // gRPC clients accept 4 MiB by default.
constexpr size_t kStepEvents = 4096;
constexpr size_t kSortBufferBytes = size_t{16} << 20;

// Copies the versions that were live at the compacted revision into `sorted`, keyed by revision.
// etcd's file needs them in revision order, but kvd can iterate over them only in key order.
// Large values aren't copied, because kvd stores them separately, already in revision order.
absl::Status SortOldVersions(const View& compacted, Database& sorted, const OnProgress& progress) {
  WriteSet writes;
  uint64_t done = 0;
  KeyIterator iterator = compacted.NewIterator(KeyRange::Everything(), Direction::kAscending);
  while (iterator.Next()) {
    ++done;
    if (iterator.record().mod == compacted.revision()) continue;  // AddHistory adds this version.
    const RecordView& record = iterator.record();
    std::string row;
    PutBytes(row, iterator.key());
    AppendKeyRecord(row, record);
    writes.Put(HistoryKey(record.mod, record.sub), row);
    if (writes.bytes() < kStepBytes) continue;
    RETURN_IF_ERROR(sorted.Write(writes, Sync::kNo));
    writes.Clear();
    RETURN_IF_ERROR(
        progress(kSortingStep, done, static_cast<uint64_t>(compacted.applied_state().keys)));
  }
  RETURN_IF_ERROR(iterator.status());
  return sorted.Write(writes, Sync::kNo);
}

absl::StatusOr<std::deque<int64_t>> EndedLeases(const View& view) {
  ASSIGN_OR_RETURN(const auto leases, view.Leases());
  std::deque<int64_t> ended;
  for (const auto& [id, lease] : leases) {
    if (lease.ended()) ended.push_back(id);
  }
  return ended;
}

// Produces the pages of the file that follow its meta pages.
class EtcdPages {
 public:
  // `sorted` is the result of SortOldVersions, and `ended` that of EndedLeases.
  EtcdPages(View view, const Database& sorted, std::deque<int64_t> ended)
      : view_(std::move(view)),
        next_revision_(std::max<Revision>(view_.applied_state().compacted, 1)),
        old_versions_(sorted.View()->Scan(HistoryLower(0), HistoryUpper(next_revision_))),
        ended_leases_(std::move(ended)) {}

  // Returns the next bytes, or "" at the end. meta_pages() is valid only after the end.
  absl::StatusOr<std::string> Next() {
    while (returned_bytes_ == pages_.size() && meta_pages_.empty()) {
      RETURN_IF_ERROR(old_versions_->status());
      RETURN_IF_ERROR(old_versions_->Valid() ? AddOldVersions() : AddHistory());
      pages_ = writer_.TakePages();
      returned_bytes_ = 0;
    }
    std::string bytes = pages_.substr(returned_bytes_, kSentBytesMax);
    returned_bytes_ += bytes.size();
    return bytes;
  }
  const std::string& meta_pages() const { return meta_pages_; }
  // The revision of the last key version written.
  uint64_t revision() const { return static_cast<uint64_t>(revision_); }

 private:
  absl::Status AddOldVersions() {
    ValueReader values = view_.NewValueReader([this](auto key, const RecordView& record) {
      writer_.Add(key, record);
      return absl::OkStatus();
    });
    for (size_t bytes = 0; old_versions_->Valid() && bytes < kStepBytes; old_versions_->Next()) {
      ByteReader row(old_versions_->value());
      const std::string_view key = row.Bytes();
      RecordView record;
      if (!DecodeKeyRecord(row.rest(), record)) return CorruptStateError("has a malformed version");
      RETURN_IF_ERROR(values.Add(key, record));
      bytes += old_versions_->value().size() + record.out_of_line.bytes;
      revision_ = record.mod;
    }
    return values.Flush();
  }

  absl::Status AddHistory() {
    ASSIGN_OR_RETURN(const std::vector<RevisionEvents> revisions,
                     view_.History(next_revision_, kStepEvents, kStepBytes));
    if (revisions.empty() && !ended_leases_.empty()) return AddDeletions();
    if (revisions.empty()) return AddMetadata();
    for (const RevisionEvents& revision : revisions) {
      for (const KeyEvent& event : revision.events) writer_.Add(event.key, ViewOf(*event.record));
    }
    revision_ = revisions.back().revision;
    next_revision_ = revision_ + 1;
    return absl::OkStatus();
  }

  // Deletes the remaining keys of expired or revoked leases, all in one additional revision. Such
  // leases can't be exported, because etcd would renew them.
  absl::Status AddDeletions() {
    for (size_t bytes = 0, step = 0;
         !ended_leases_.empty() && bytes < kStepBytes && step < kStepEvents; ++step) {
      ASSIGN_OR_RETURN(const auto key, view_.FindAttached(ended_leases_.front(), next_key_));
      next_key_ = key ? *key + '\0' : "";
      if (!key) {
        ended_leases_.pop_front();
        continue;
      }
      writer_.Add(*key, {.mod = view_.revision() + 1, .sub = deletions_++, .tombstone = true});
      bytes += key->size();
    }
    return absl::OkStatus();
  }

  absl::Status AddMetadata() {
    const AppliedState& applied = view_.applied_state();
    EtcdMetadata metadata{.revision = applied.revision, .compacted = applied.compacted};
    ASSIGN_OR_RETURN(const auto leases, view_.Leases());
    for (const auto& [id, lease] : leases) {
      if (!lease.ended()) metadata.leases.push_back(lease);
    }
    std::ranges::sort(metadata.leases, {},
                      [](const Lease& lease) { return static_cast<uint64_t>(lease.id); });
    ASSIGN_OR_RETURN(metadata.users, UsersOf(view_));
    if (view_.quotas() != nullptr) metadata.quotas = *view_.quotas();
    meta_pages_ = writer_.Finish(metadata);
    return absl::OkStatus();
  }

  const View view_;
  Revision next_revision_;  // The revision at which AddHistory continues.
  Revision revision_ = 0;
  const std::unique_ptr<Cursor> old_versions_;
  // Expired or revoked leases that still have keys. AddDeletions works on the first lease, and
  // resumes at its key `next_key_`.
  std::deque<int64_t> ended_leases_;
  std::string next_key_;
  uint32_t deletions_ = 0;
  EtcdWriter writer_;
  std::string pages_;
  size_t returned_bytes_ = 0;  // How many bytes of `pages_` Next has returned.
  std::string meta_pages_;
};

absl::Status WriteEtcdFile(rocksdb::Env* env, const View& view, const std::string& scratch,
                           const OnProgress& progress) {
  ASSIGN_OR_RETURN(const auto source, ExportToEtcd(env, view, scratch + "/sorted", progress));
  ASSIGN_OR_RETURN(OutputFile file, OutputFile::Create(env, scratch + "/etcd"));
  uint64_t done = 0;
  while (true) {
    ASSIGN_OR_RETURN(const SnapshotFileSource::Piece piece, source->Next());
    if (piece.bytes.empty()) return file.Finish();
    RETURN_IF_ERROR(file.Append(piece.bytes));
    done += piece.bytes.size();
    RETURN_IF_ERROR(progress("writing", done, done + piece.left));
  }
}

absl::StatusOr<SnapshotInfo> ConvertIn(rocksdb::Env* env, const std::string& scratch,
                                       const std::string& path, const std::string& target,
                                       const OnProgress& progress) {
  ASSIGN_OR_RETURN(SnapshotInfo info,
                   ReadSnapshotFile(env, path, CheckSha256::kYes, scratch + "/state", progress));
  if (info.header.cluster_version > kExportedClusterVersion) {
    return FailedPrecondition(
        "{} requires cluster version {}, but this kvctl can convert only up to version {}; use "
        "kvctl from the release that created it",
        path, info.header.cluster_version, kExportedClusterVersion);
  }
  ASSIGN_OR_RETURN(StateBuilder state, StateBuilder::Open(env, scratch + "/state"));
  ASSIGN_OR_RETURN(const Mvcc* store, state.Read());
  RETURN_IF_ERROR(WriteEtcdFile(env, store->Latest(), scratch, progress));
  RETURN_IF_ERROR(Rename(env, scratch + "/etcd", target));
  return info;
}

}  // namespace

absl::StatusOr<SnapshotInfo> ConvertToEtcd(rocksdb::Env* env, const std::string& path,
                                           const std::string& target, const OnProgress& progress) {
  const std::string scratch = target + ".part";
  for (const std::string& name : {target, scratch}) {
    ASSIGN_OR_RETURN(const bool exists, FileExists(env, name));
    if (!exists) continue;
    return AlreadyExists("{} already exists; remove it, or choose another name for the new file",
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
  DatabaseOptions options;
  options.write_ahead_log = false;
  options.memtable_bytes = kSortBufferBytes;
  ASSIGN_OR_RETURN(const auto sorted, OpenRocksDatabase(env, scratch, options));
  if (const Revision compacted = view.applied_state().compacted; compacted > 1) {
    RETURN_IF_ERROR(SortOldVersions(view.AtRevision(compacted), *sorted, progress));
  }
  ASSIGN_OR_RETURN(const std::deque<int64_t> ended, EndedLeases(view));
  // The meta pages come first in the file but depend on all other pages. Rather than buffer the
  // file, generate it twice: once here to compute the meta pages, and again while streaming.
  EtcdPages trial(view, *sorted, ended);
  uint64_t bytes = 0;
  for (;;) {
    ASSIGN_OR_RETURN(const std::string pages, trial.Next());
    if (pages.empty()) break;
    bytes += pages.size();
    RETURN_IF_ERROR(
        progress("measuring", trial.revision(), static_cast<uint64_t>(view.revision())));
  }
  return std::make_unique<SnapshotFileSource>(
      env, scratch, trial.meta_pages(),
      std::bind_front(&EtcdPages::Next, std::make_shared<EtcdPages>(view, *sorted, ended)), bytes,
      kWrittenStorageVersion);
}

}  // namespace kv
