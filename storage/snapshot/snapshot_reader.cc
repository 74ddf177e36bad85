#include "storage/snapshot/snapshot_reader.h"

namespace kv {

absl::StatusOr<std::string> SnapshotReader::Next() {
  for (; file_ < snapshot_.manifest.files.size(); ++file_) {
    const ManifestEntry& file = snapshot_.manifest.files[file_];
    if (!open_)
      open_.emplace(env_, snapshot_.path, ExpectedFile{file.name, file.bytes, file.crc32c});
    absl::StatusOr<std::string> piece = open_->Next();
    if (!piece.ok() && snapshot_.on_read_error) snapshot_.on_read_error(piece.status());
    if (!piece.ok() || !piece->empty()) return piece;
    open_.reset();
  }
  return std::string();
}

}  // namespace kv
