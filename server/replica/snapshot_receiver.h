// Receives a snapshot: writes the chunks that another member's SnapshotReader produced, and
// verifies the result. Blocks on disk I/O. Calls may come from different threads, but not
// concurrently.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "storage/disk/files.h"
#include "storage/snapshot/snapshot.h"

namespace kv {

class SnapshotReceiver {
 public:
  // Begin rejects a snapshot unless this much disk space stays free for the member's other writes.
  static constexpr uint64_t kReservedBytes = uint64_t{64} << 20;

  // Creates the directory `path` in Begin. The destructor deletes it unless Finish succeeded.
  SnapshotReceiver(rocksdb::Env* env, std::string path);
  ~SnapshotReceiver();

  // `manifest` comes from EncodeManifest.
  absl::Status Begin(std::string_view manifest);
  absl::Status Append(std::string_view piece);
  // Verifies the files against the manifest and syncs the directory, which the caller then owns.
  absl::StatusOr<Snapshot> Finish();

 private:
  absl::Status OpenNext();  // Closes complete files and opens the next one.

  rocksdb::Env* const env_;
  const std::string path_;
  bool owns_directory_ = false;
  SnapshotManifest manifest_;
  size_t file_index_ = 0;
  uint64_t offset_ = 0;
  std::optional<OutputFile> output_;
};

}  // namespace kv
