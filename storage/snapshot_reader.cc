#include "storage/snapshot_reader.h"

#include <algorithm>

#include "base/status.h"
#include "storage/disk_error.h"

namespace kv {

absl::StatusOr<std::string> SnapshotReader::Next() {
  const std::vector<SnapshotFile>& files = snapshot_.manifest.files;
  while (file_ < files.size() && offset_ == files[file_].bytes) {
    open_.reset();
    offset_ = 0;
    ++file_;
  }
  if (file_ == files.size()) return std::string();
  const SnapshotFile& file = files[file_];
  if (!open_) open_.emplace(env_, snapshot_.path + "/" + file.name);
  ASSIGN_OR_RETURN(std::string piece,
                   open_->Next(std::min<uint64_t>(kSnapshotPieceBytes, file.bytes - offset_)));
  if (piece.empty()) {
    return DiskError(MakeStatus(absl::StatusCode::kDataLoss,
                                "{} is damaged: it ends after {} of {} bytes; take a new snapshot",
                                open_->path(), offset_, file.bytes));
  }
  offset_ += piece.size();
  return piece;
}

}  // namespace kv
