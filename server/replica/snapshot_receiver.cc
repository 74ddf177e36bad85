#include "server/replica/snapshot_receiver.h"

#include <rocksdb/env.h>

#include <utility>

#include "base/status.h"
#include "storage/disk/disk_space.h"

namespace kv {

SnapshotReceiver::SnapshotReceiver(rocksdb::Env* env, std::string path)
    : env_(env), path_(std::move(path)) {}

SnapshotReceiver::~SnapshotReceiver() {
  output_.reset();
  if (owns_directory_) RemoveDirectory(env_, path_).IgnoreError();
}

absl::Status SnapshotReceiver::Begin(std::string_view manifest) {
  ASSIGN_OR_RETURN(manifest_, DecodeManifest(manifest));
  const std::string parent = ParentDirectory(path_);
  RETURN_IF_ERROR(CreateDirectory(env_, parent));
  const uint64_t free = FreeDiskBytes(env_, parent);
  if (free < manifest_.TotalBytes() + kReservedBytes) {
    return ResourceExhausted(
        "disk full: the snapshot needs {} bytes plus a reserve of {} MiB, but only {} bytes are "
        "free; use a larger volume",
        manifest_.TotalBytes(), kReservedBytes >> 20, free);
  }
  RETURN_IF_ERROR(CreateDirectory(env_, path_));
  owns_directory_ = true;
  return OpenNext();
}

absl::Status SnapshotReceiver::OpenNext() {
  while (file_index_ < manifest_.files.size()) {
    const ManifestEntry& file = manifest_.files[file_index_];
    if (!output_) {
      ASSIGN_OR_RETURN(output_, OutputFile::Create(env_, path_ + "/" + file.name));
    }
    if (offset_ < file.bytes) break;
    RETURN_IF_ERROR(output_->Finish());
    output_.reset();
    offset_ = 0;
    ++file_index_;
  }
  return absl::OkStatus();
}

absl::Status SnapshotReceiver::Append(std::string_view piece) {
  while (!piece.empty()) {
    if (file_index_ == manifest_.files.size()) {
      return InvalidArgument("the snapshot is larger than its manifest declares");
    }
    const std::string_view fits = piece.substr(0, manifest_.files[file_index_].bytes - offset_);
    RETURN_IF_ERROR(output_->Append(fits));
    offset_ += fits.size();
    piece.remove_prefix(fits.size());
    RETURN_IF_ERROR(OpenNext());
  }
  return absl::OkStatus();
}

absl::StatusOr<Snapshot> SnapshotReceiver::Finish() {
  if (file_index_ < manifest_.files.size()) {
    return DataLoss("the snapshot is truncated: {} ends after {} bytes",
                    manifest_.files[file_index_].name, offset_);
  }
  RETURN_IF_ERROR(WriteFileAtomically(env_, path_ + "/" + std::string(kManifestName),
                                      EncodeManifest(manifest_)));
  ASSIGN_OR_RETURN(Snapshot snapshot, VerifySnapshot(env_, path_));
  owns_directory_ = false;
  return snapshot;
}

}  // namespace kv
