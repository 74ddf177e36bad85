// A snapshot file: one member's state at one revision, as a single stream of bytes. It holds a
// header, the files of a snapshot directory and a SHA-256 checksum. `kvctl snapshot save` writes it
// to a file, and `kvctl snapshot restore` starts a new cluster from that file.
//
// The functions are stateless and block. Format: storage/README.md.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/sha256.h"
#include "storage/disk/files.h"
#include "storage/mvcc/keys.h"
#include "storage/snapshot/snapshot.h"

namespace kv {

// Describes the state that a snapshot file contains.
struct SnapshotFileHeader {
  uint64_t cluster_id = 0;       // The source cluster's ID, or 0 for a file from etcd.
  uint32_t cluster_version = 1;  // The lowest cluster version that can read the state.
  Revision revision = 1;
  Revision compacted = -1;
  int64_t keys = 0;  // Number of live keys at `revision`.
  SnapshotManifest manifest;
};

// Describes where a snapshot came from, for use in messages: "cluster 1f2e3d", or "etcd" for ID 0.
std::string OriginOf(uint64_t cluster_id);

// Encodes the header that starts a snapshot file. The files follow it in the order of the manifest.
std::string EncodeSnapshotFileHeader(const SnapshotFileHeader& header);
// Whether the file starts with the header of a kvd snapshot file. The rest may still be corrupt.
bool HasSnapshotFileHeader(rocksdb::Env* env, const std::string& path);
// The content is padded to a multiple of this size, because etcd's tools detect the trailing
// SHA-256 by size % 512 == 32.
inline constexpr uint64_t kSnapshotFileBlockBytes = 512;
// Returns the number of padding bytes before the checksum, given the size of the header and files.
size_t SnapshotFilePadding(uint64_t bytes);
// The storage version that etcd's Snapshot API reports for this format.
inline constexpr std::string_view kSnapshotFileVersion = "kvd-1";

// Produces the bytes of a snapshot file. Owns the snapshot directory and removes it when destroyed.
class SnapshotFileSource {
 public:
  SnapshotFileSource(rocksdb::Env* env, Snapshot snapshot, SnapshotFileHeader header);
  // Streams another file format: `header`, followed by `body_bytes` bytes obtained from `body`.
  using Body = std::function<absl::StatusOr<std::string>()>;
  SnapshotFileSource(rocksdb::Env* env, std::string directory, std::string header, Body body,
                     uint64_t body_bytes, std::string_view version);
  ~SnapshotFileSource();

  struct Piece {
    std::string bytes;  // Empty at the end of the stream.
    uint64_t left = 0;  // The number of bytes after this piece, without the checksum.
  };
  // Returns the next piece of the stream. The last non-empty piece is exactly the SHA-256.
  absl::StatusOr<Piece> Next();
  const std::string& version() const { return version_; }  // The storage version for etcd's API.

 private:
  rocksdb::Env* const env_;
  const std::string path_;
  std::string header_;  // Empty once Next has returned the header.
  uint64_t left_;       // The remaining bytes of header, files and padding.
  Body body_;
  const std::string version_{kSnapshotFileVersion};
  Sha256 sum_;
  bool ended_ = false;  // Whether Next has returned the checksum.
};

struct SnapshotInfo {
  SnapshotFileHeader header;
  uint64_t bytes = 0;   // Size without the checksum.
  uint32_t crc32c = 0;  // The checksum of the header and the files.
  // The checksum of the header, files and padding, as 64 hexadecimal digits. It is empty after an
  // extraction with CheckSha256::kNo, which doesn't compute it.
  std::string sha256;
  Checksums checksums = Checksums::kAllFiles;  // Which extracted files have a manifest checksum.
  uint64_t extracted_bytes = 0;                // The disk space that the snapshot needs, roughly.
  std::vector<std::string> warnings = {};      // Messages to show to the operator.
};

// A progress callback: `done` of `total` units of `step`, such as "verifying", are finished.
// Returning an error cancels the task.
using OnProgress =
    std::function<absl::Status(std::string_view step, uint64_t done, uint64_t total)>;
inline absl::Status IgnoreProgress(std::string_view, uint64_t, uint64_t) {
  return absl::OkStatus();
}

// The OnProgress step in which an export to etcd (storage/etcd/export.h) writes temporary files.
inline constexpr std::string_view kSortingStep = "sorting";

// Whether the SHA-256 at the end of the file must match its content.
enum class CheckSha256 { kYes, kNo };

// Returns the SHA-256 of the first `content_bytes` bytes of the file, in hexadecimal. With
// CheckSha256::kYes, it fails if that differs from the checksum stored after those bytes.
absl::StatusOr<std::string> ComputeFileSha256(rocksdb::Env* env, const std::string& path,
                                              uint64_t content_bytes, CheckSha256 check,
                                              const OnProgress& progress);

// Reads and verifies the snapshot file `path`: first its SHA-256, then the header and the checksum
// of every file in it. If `target` is given, also extracts a complete, durable snapshot into that
// directory, which must not exist yet. An error says what is wrong and what to do.
absl::StatusOr<SnapshotInfo> ReadSnapshotFile(rocksdb::Env* env, const std::string& path,
                                              CheckSha256 check, const std::string& target = {},
                                              const OnProgress& progress = IgnoreProgress);

// Verifies the checksum at the end of a snapshot file, kvd's or etcd's, while it is downloaded.
class SnapshotFileChecker {
 public:
  void Append(std::string_view bytes);
  absl::Status Finish();

 private:
  Sha256 sum_;
  uint64_t bytes_ = 0;
  std::string last_;  // The trailing bytes, kept out of sum_ because they may be the checksum.
};

// Writes a kvd or etcd snapshot file to `path`.part. Finish verifies the checksum, makes the file
// durable and renames it to `path`. Without a successful Finish, no file remains.
class SnapshotFileWriter {
 public:
  static absl::StatusOr<SnapshotFileWriter> Create(rocksdb::Env* env, const std::string& path);
  SnapshotFileWriter(SnapshotFileWriter&&) = default;
  ~SnapshotFileWriter();

  absl::Status Append(std::string_view bytes);
  absl::Status Finish();

 private:
  SnapshotFileWriter(rocksdb::Env* env, std::string path, OutputFile file);
  std::string PartPath() const { return path_ + ".part"; }

  rocksdb::Env* const env_;
  const std::string path_;
  std::unique_ptr<OutputFile> file_;  // Null after Finish or a move.
  SnapshotFileChecker checker_;
};

}  // namespace kv
