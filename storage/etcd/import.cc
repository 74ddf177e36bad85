#include "storage/etcd/import.h"

#include <fcntl.h>
#include <rocksdb/env.h>
#include <sys/file.h>

#include <algorithm>
#include <cerrno>
#include <memory>
#include <utility>

#include "base/descriptor.h"
#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/etcd/etcd_file.h"
#include "storage/etcd/state_builder.h"
#include "storage/etcd/wal.h"

namespace kv {
namespace {

// The approximate storage overhead of one key version in kvd's MVCC store.
constexpr uint64_t kVersionOverheadBytes = 32;
constexpr uint64_t kReportEveryBytes = uint64_t{1} << 20;

uint64_t BytesOf(std::string_view key, const KeyRecord& record) {
  return key.size() + record.value.size() + kVersionOverheadBytes;
}

class EtcdImport {
 public:
  EtcdImport(rocksdb::Env* env, std::string path, ImportOptions options)
      : env_(env), path_(std::move(path)), options_(std::move(options)) {}

  // Verifies the file on the first call, and extracts it to `target` unless that is empty.
  absl::StatusOr<SnapshotInfo> Read(const std::string& target) {
    if (!reader_) RETURN_IF_ERROR(Verify());
    return target.empty() ? info_ : Extract(target);
  }

 private:
  // Takes a shared flock, which fails if a running etcd holds its exclusive one. Bypasses Env,
  // which has no flock. An error of open() is ignored, because the next read reports it.
  absl::Status Lock() {
    lock_ = Descriptor(open(path_.c_str(), O_RDONLY | O_CLOEXEC));
    if (flock(lock_.get(), LOCK_SH | LOCK_NB) == 0 || errno != EWOULDBLOCK) return absl::OkStatus();
    return FailedPrecondition(
        "{} is in use by a running etcd; stop etcd first, or restore a snapshot from \"etcdctl "
        "snapshot save\"",
        path_);
  }

  absl::Status Changed() const {
    return DataLoss("{} changed during the restore; run the restore again", path_);
  }

  absl::Status VerifySum() {
    ASSIGN_OR_RETURN(const uint64_t size, FileBytes(env_, path_));
    // A bbolt file consists of whole blocks, and `etcdctl snapshot save` appends a SHA-256 to it.
    const bool has_sum = size % kSnapshotFileBlockBytes == Sha256::kBytes;
    if (!has_sum && size % kSnapshotFileBlockBytes != 0) {
      return DataLoss(
          "{} is truncated: {} bytes is not a valid size for an etcd file; copy or save it again",
          path_, size);
    }
    info_.bytes = size - size % kSnapshotFileBlockBytes;
    ASSIGN_OR_RETURN(info_.sha256, ComputeFileSha256(env_, path_, info_.bytes,
                                                     has_sum ? options_.check : CheckSha256::kNo,
                                                     options_.progress));
    if (has_sum) return absl::OkStatus();
    info_.warnings.push_back(fmt::format(
        "{} is an etcd member's database, not a snapshot. It has no checksum, so a corrupt value "
        "would go unnoticed. If etcd was killed, the file may be missing the last 100 ms or 10,000 "
        "changes, which are only in etcd's write-ahead log. In that case, start etcd again, run "
        "\"etcdctl snapshot save\", and restore that file instead",
        path_));
    return absl::OkStatus();
  }

  // Wraps EtcdReader::VisitVersions to report progress. Returns the total size of the versions.
  absl::StatusOr<uint64_t> VisitVersions(EtcdReader& reader, std::string_view step, uint64_t total,
                                         EtcdReader::Visitor visit) const {
    uint64_t done = 0;
    uint64_t reported = 0;
    const auto count = [&](std::string_view key, KeyRecord& record) {
      done += BytesOf(key, record);
      RETURN_IF_ERROR(visit(key, record));
      if (done - reported < kReportEveryBytes) return absl::OkStatus();
      reported = done;
      return options_.progress(step, done, total);
    };
    RETURN_IF_ERROR(reader.VisitVersions(count));
    return done;
  }

  absl::Status Verify() {
    RETURN_IF_ERROR(Lock());
    if (!options_.converts) RETURN_IF_ERROR(VerifySum());
    ASSIGN_OR_RETURN(std::optional<EtcdReader> reader, EtcdReader::Open(env_, path_));
    if (!reader) return Changed();
    size_t longest_key = 0;
    // Estimate the extracted size. If the history is not imported, updates don't count, because
    // each one replaces an older version.
    const auto measure = [&](std::string_view key, KeyRecord& record) {
      longest_key = std::max(longest_key, key.size());
      const bool is_kept =
          options_.history || record.version == 1 || record.mod <= reader->compacted();
      if (is_kept) info_.extracted_bytes += BytesOf(key, record);
      return absl::OkStatus();
    };
    ASSIGN_OR_RETURN(versions_bytes_,
                     VisitVersions(*reader, "verifying the pages", reader->bytes(), measure));
    if (options_.history && reader->gap()) {
      return DataLoss(
          "{} is missing revision {}, which was not compacted, so its history cannot be restored; "
          "use another snapshot, or restore it without --bump-revision=0",
          path_, *reader->gap());
    }
    if (longest_key > kDefaultKeyBytesMax) {
      info_.warnings.push_back(fmt::format(
          "etcd had a key of {0} bytes, but kvd's default limit is {1}. Clients can read and "
          "delete longer keys. To write them, start all members with --max-key-bytes={0}",
          longest_key, kDefaultKeyBytesMax));
    }
    ASSIGN_OR_RETURN(metadata_, reader->ReadMetadata());
    info_.header.revision = metadata_.revision;
    info_.header.compacted = metadata_.compacted;
    ASSIGN_OR_RETURN(const std::vector<std::string> alarms, reader->ReadAlarms());
    for (const std::string& alarm : alarms) {
      info_.warnings.push_back(fmt::format(
          "etcd had an active {} alarm, which is not carried over to the new cluster. {}", alarm,
          alarm == "NOSPACE" ? "Check that kvd's --quota-backend-bytes is large enough"
                             : "The etcd members had different data, so check that this file has "
                               "the data you want"));
    }
    if (options_.converts) {
      ASSIGN_OR_RETURN(info_.sha256, reader->ContentSha256());
    } else if (const auto warning = WarningAboutV2Keys(env_, path_)) {
      info_.warnings.push_back(*warning);
    }
    reader_ = std::move(reader);
    return absl::OkStatus();
  }

  absl::StatusOr<SnapshotInfo> Extract(const std::string& target) {
    ASSIGN_OR_RETURN(StateBuilder state, StateBuilder::Create(env_, target));
    state.SetCompacted(options_.history ? metadata_.compacted : metadata_.revision);
    const auto add = [&state](std::string_view key, KeyRecord& record) {
      return state.Add(key, std::move(record));
    };
    RETURN_IF_ERROR(VisitVersions(*reader_, "importing", versions_bytes_, add).status());
    if (state.revision() > metadata_.revision) return Changed();
    state.RaiseRevision(metadata_.revision);
    RETURN_IF_ERROR(state.ReplaceLeases(metadata_.leases));
    state.SetUsers(metadata_.users);
    RETURN_IF_ERROR(state.SetQuotas(metadata_.quotas));
    info_.checksums = options_.checksums;
    ASSIGN_OR_RETURN(info_.header, state.Finish(info_.checksums));
    return info_;
  }

  rocksdb::Env* const env_;
  const std::string path_;
  const ImportOptions options_;
  Descriptor lock_{-1};
  std::optional<EtcdReader> reader_;  // Set once the file is verified.
  uint64_t versions_bytes_ = 0;
  EtcdMetadata metadata_;
  SnapshotInfo info_;
};

// Returns the database file if `path` is an etcd data directory, or `path` itself if it is a file.
absl::StatusOr<std::string> FileToRestore(rocksdb::Env* env, const std::string& path) {
  std::string database = path + "/member/snap/db";
  if (env->FileExists(database).ok()) return database;
  bool is_directory = false;
  const rocksdb::Status opened = env->IsDirectory(path, &is_directory);
  // Report an unreadable directory as such. Usually only the etcd user has permission to read it.
  if (opened.IsIOError() && env->FileExists(path).ok()) {
    return FromRocks(opened, "cannot read " + path);
  }
  if (!is_directory) return path;
  return FailedPrecondition(
      "{} is a directory without etcd's member/snap/db; use the --data-dir of a stopped etcd, or a "
      "file from \"snapshot save\"",
      path);
}

}  // namespace

bool IsEtcdFile(rocksdb::Env* env, const std::string& path) {
  // Rule out a kvd snapshot file first, because a value in it could look like a bbolt meta page.
  if (HasSnapshotFileHeader(env, path)) return false;
  const absl::StatusOr<std::optional<BoltReader>> bolt = BoltReader::Open(env, path);
  return bolt.ok() ? bolt->has_value() : absl::IsDataLoss(bolt.status());
}

SnapshotExtractor OpenSnapshotFile(rocksdb::Env* env, std::string path, ImportOptions options) {
  std::shared_ptr<EtcdImport> etcd;
  return [env, path = std::move(path), options = std::move(options),
          etcd](const std::string& target) mutable -> absl::StatusOr<SnapshotInfo> {
    if (etcd == nullptr) {
      ASSIGN_OR_RETURN(path, FileToRestore(env, path));
      if (IsEtcdFile(env, path)) etcd = std::make_shared<EtcdImport>(env, path, options);
    }
    if (etcd != nullptr) return etcd->Read(target);
    // The first call, which has no target, has already verified the checksum.
    const CheckSha256 check = target.empty() ? options.check : CheckSha256::kNo;
    return ReadSnapshotFile(env, path, check, target, options.progress);
  };
}

}  // namespace kv
