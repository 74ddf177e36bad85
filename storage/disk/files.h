// File helpers and the checksummed record format for small files that must survive a power loss.
// Such files are written atomically and verified when they are read.
//
// All access goes through rocksdb::Env so that tests can inject faults. The functions are
// stateless, blocking and thread-safe. A failed sync leaves the file's content unknown, so the
// caller must exit. Paths have no trailing slash. storage/README.md describes the record format.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/bytes.h"

namespace rocksdb {
class Env;
class SequentialFile;
class Status;
class WritableFile;
}  // namespace rocksdb

namespace kv {

// The repair instructions at the end of an error message about a member's corrupt data.
inline constexpr std::string_view kReplaceMemberStep =
    "check the disk, move the data directory aside, then remove and re-add this member; if no "
    "other member has the data, restore a backup with \"kvctl snapshot restore\"";
// Converts a RocksDB status to a disk error (disk_error.h). The message is "<what>: <RocksDB's
// text>", so `what` must name the file and the failed action.
absl::Status FromRocks(const rocksdb::Status& status, std::string_view what);
// Whether an error on a file that must exist means that it is corrupt, missing or unreadable.
// Running out of descriptors, memory or space doesn't count, and neither does a permission error.
bool ShowsCorruption(const rocksdb::Status& status);
// Evicts the files in `directory` from the page cache (best effort), so that reads hit the disk.
void DropFromPageCache(rocksdb::Env* env, const std::string& directory);

// Reads a file sequentially. Errors include the path.
class InputFile {
 public:
  InputFile(rocksdb::Env* env, std::string path);  // The first read opens the file.
  ~InputFile();

  // Returns the next chunk, or "" at the end of the file. No chunk exceeds `bytes_max` or 1 MiB.
  absl::StatusOr<std::string> Next(uint64_t bytes_max = UINT64_MAX);
  // Returns the next `bytes` bytes; fewer only at the end of the file.
  absl::StatusOr<std::string> Take(uint64_t bytes);
  const std::string& path() const { return path_; }

 private:
  rocksdb::Env* const env_;
  const std::string path_;
  std::unique_ptr<rocksdb::SequentialFile> file_;
};

// Creates or truncates a file and writes it sequentially. Errors include the path.
class OutputFile {
 public:
  static absl::StatusOr<OutputFile> Create(rocksdb::Env* env, const std::string& path);
  absl::Status Append(std::string_view bytes);
  // Syncs and closes the file. Doesn't sync its directory entry.
  absl::Status Finish();

 private:
  std::string path_;
  std::shared_ptr<rocksdb::WritableFile> file_;
};

// Returns the whole file, or nullopt if it does not exist. Fails if it exceeds `bytes_max`.
absl::StatusOr<std::optional<std::string>> ReadFile(rocksdb::Env* env, const std::string& path,
                                                    size_t bytes_max = size_t{16} << 20);
// Replaces `path` atomically: writes `path`.tmp, syncs it, renames it, and syncs the directory.
// After a crash the file has either the old or the new content.
absl::Status WriteFileAtomically(rocksdb::Env* env, const std::string& path,
                                 std::string_view bytes);
// Renames a file or a directory. The new name is durable when it returns.
absl::Status Rename(rocksdb::Env* env, const std::string& from, const std::string& to);
// Removes a file, if it exists. Durable when it returns.
absl::Status RemoveFile(rocksdb::Env* env, const std::string& path);

absl::Status SyncFile(rocksdb::Env* env, const std::string& path);
absl::Status SyncDirectory(rocksdb::Env* env, const std::string& path);
// Creates the directory, if it is missing, and makes its name durable. The parent must exist.
absl::Status CreateDirectory(rocksdb::Env* env, const std::string& path);
// Like CreateDirectory, but also creates missing parents.
absl::Status CreateDirectories(rocksdb::Env* env, const std::string& path);
// Removes the directory and its content, if it exists. Durable when it returns.
absl::Status RemoveDirectory(rocksdb::Env* env, const std::string& path);
// Returns the sorted names in the directory, without "." and "..". Fails if there is no directory.
absl::StatusOr<std::vector<std::string>> ListDirectory(rocksdb::Env* env, const std::string& path);
absl::StatusOr<bool> FileExists(rocksdb::Env* env, const std::string& path);
absl::StatusOr<uint64_t> FileBytes(rocksdb::Env* env, const std::string& path);

// Copies a file and syncs the copy's content, but not its directory entry.
absl::Status CopyFile(rocksdb::Env* env, const std::string& from, const std::string& to);

// The part of a path before its last slash; "." if there is none.
std::string ParentDirectory(const std::string& path);

// The format version of everything this release writes, including snapshot files and backups.
inline constexpr uint32_t kDiskFormat = 1;

// The content of a small kvd file: a body, framed by a header (file type, format version and
// minimum reader version) and a checksum. The framing never changes, so any release can tell
// whether it can read a file written by another.
struct Record {
  std::string kind;  // The file type in at most 12 ASCII bytes, for example "identity".
  uint32_t format = kDiskFormat;
  uint32_t minimum_reader = kDiskFormat;  // The oldest format version that can read this record.
  std::string body = {};

  // Whether `reader` parsed the body without error. Only a newer format may have trailing bytes.
  bool WasFullyParsedBy(const ByteReader& reader) const;
};

std::string EncodeRecord(const Record& record);
// RecordBytes computes the length of an encoded record from its first kRecordHeadBytes bytes.
inline constexpr size_t kRecordHeadBytes = 28;
uint64_t RecordBytes(std::string_view head);
// Decodes a record of the given kind. Fails if the record is corrupt, has another kind or needs a
// newer reader. The error names `origin` (a path) and tells the operator what to do. `known_format`
// is the newest format that the caller understands.
absl::StatusOr<Record> DecodeRecord(std::string_view bytes, std::string_view kind,
                                    std::string_view origin, uint32_t known_format = kDiskFormat);

// Reads the record at `path`; returns nullopt if there is no file. The record is durable when it
// returns, even if its writer died before the last sync, so callers may act on it.
absl::StatusOr<std::optional<Record>> ReadRecord(rocksdb::Env* env, const std::string& path,
                                                 std::string_view kind);
absl::Status WriteRecord(rocksdb::Env* env, const std::string& path, const Record& record);

}  // namespace kv
