// Snapshot directories: a copy of the state machine's database at a log position, and a manifest
// with the name, size and checksum of every file.
//
// A snapshot starts as a RocksDB checkpoint. It is transferred file by file, verified against its
// manifest, and installed by renaming it to a new state directory. The functions are stateless, and
// the caller owns the directory. See storage/README.md for the format.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "storage/disk/checked_file.h"
#include "storage/disk/files.h"

namespace kv {

struct ManifestEntry {
  std::string name;  // The file name. It may contain only letters, digits, '.', '-' and '_'.
  uint64_t bytes = 0;
  uint32_t crc32c = 0;
};

struct SnapshotManifest {
  Position position;    // The last log entry that the state includes.
  std::string members;  // The configuration at `position` (raft::Members, encoded).
  std::vector<ManifestEntry> files;

  uint64_t TotalBytes() const;
};

// A snapshot on the local disk. Whoever has this struct must remove the directory after use.
struct Snapshot {
  std::string path;
  SnapshotManifest manifest;
  // Called when SnapshotReader fails. The snapshot shares its files with the live database, so the
  // callback should check whether that database is corrupt too.
  std::function<void(const absl::Status&)> on_read_error = {};
  MemberId sender = 0;  // The member from which the snapshot was received, if any.
};

std::string EncodeManifest(const SnapshotManifest& manifest);
absl::StatusOr<SnapshotManifest> DecodeManifest(std::string_view bytes);

// Which files of a snapshot have a checksum in its manifest. kSmallFiles skips SST and blob files,
// so it is fast even for a large database. Use it only for a snapshot that stays on the same disk.
// RocksDB still verifies each block that it reads.
enum class Checksums { kAllFiles, kSmallFiles };

// Completes the snapshot in the directory `path`: verifies every file against the checksum recorded
// when it was written, syncs everything and writes `path`/MANIFEST.kvd.
absl::StatusOr<Snapshot> WriteManifest(rocksdb::Env* env, const std::string& path,
                                       Position position, std::string members,
                                       Checksums checksums = Checksums::kAllFiles);
// Verifies every file in `path` against the manifest and against the checksum recorded when it was
// written. Fails if a file is missing, corrupt or not in the manifest.
absl::StatusOr<Snapshot> VerifySnapshot(rocksdb::Env* env, const std::string& path,
                                        Checksums checksums = Checksums::kAllFiles);
// Durably moves the snapshot to the new directory `target` on the same disk. The old directory is
// gone when it returns. After a crash, either the snapshot or the target is complete.
absl::Status PlaceSnapshot(rocksdb::Env* env, const Snapshot& snapshot, const std::string& target);

// Copies the snapshot's database to the new directory `target`, durably. Uses hard links for files
// that never change, if the file system supports them. The snapshot stays unchanged.
absl::Status LinkSnapshot(rocksdb::Env* env, const Snapshot& snapshot, const std::string& target);

// Reads a snapshot's files as a stream of chunks. Blocks on disk I/O. Not thread-safe, but
// successive calls may come from different threads.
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

inline constexpr std::string_view kManifestName = "MANIFEST.kvd";

}  // namespace kv
