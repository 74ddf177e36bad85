// Reads a snapshot's files as a stream of chunks. Blocks on disk I/O. Not thread-safe, but
// successive calls may come from different threads.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "storage/disk/checked_file.h"
#include "storage/snapshot/snapshot.h"

namespace kv {

class SnapshotReader {
 public:
  SnapshotReader(rocksdb::Env* env, Snapshot snapshot)
      : env_(env), snapshot_(std::move(snapshot)) {}

  // Returns the next bytes, in the order of the manifest: at most 1 MiB, from one file.
  // Returns "" at the end, and DataLoss if a file no longer matches the manifest.
  absl::StatusOr<std::string> Next();

 private:
  rocksdb::Env* const env_;
  const Snapshot snapshot_;
  size_t file_ = 0;
  std::optional<CheckedFile> open_;
};

}  // namespace kv
