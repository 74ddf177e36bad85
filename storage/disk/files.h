// Small files that survive a power loss. They are written completely or not at all, and verified
// when they are read.
//
// All access goes through rocksdb::Env, so that tests can use a faulty disk. The functions are
// stateless, block, and may be called from any thread. After a failed sync the content of the file
// is unknown, so the caller must end the process. Paths have no trailing slash. Format of records:
// storage/README.md.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace rocksdb {
class Env;
class SequentialFile;
class Status;
class WritableFile;
}  // namespace rocksdb

namespace kv {

class ByteReader;

// The last part of an error about damaged data of a member: the next step for the operator.
inline constexpr std::string_view kReplaceMemberStep =
    "check the disk, move the data directory away, then remove this member and add it again; if no "
    "other member has the data, restore a backup with \"kvctl snapshot restore\"";
// Converts a RocksDB status to a disk error (disk_error.h). The message is "<what>: <RocksDB's
// text>", so `what` must name the file and the failed action.
absl::Status FromRocks(const rocksdb::Status& status, std::string_view what);
// Whether an error of a file that must exist shows damage: the file is corrupt, missing or
// unreadable. A lack of permissions, descriptors, memory or space is not damage.
bool ShowsDamage(const rocksdb::Status& status);
// Makes the next reads of the files in `directory` come from the disk, as far as that is possible.
void DropFromPageCache(rocksdb::Env* env, const std::string& directory);

// Reads a file from its beginning. Errors name the file.
class InputFile {
 public:
  InputFile(rocksdb::Env* env, std::string path);  // The first read opens the file.
  ~InputFile();

  // Returns the next bytes: at most `bytes_max`, and at most a MiB. Empty at the end of the file.
  absl::StatusOr<std::string> Next(uint64_t bytes_max = UINT64_MAX);
  // Returns the next `bytes` bytes; fewer only at the end of the file.
  absl::StatusOr<std::string> Take(uint64_t bytes);
  const std::string& path() const { return path_; }

 private:
  rocksdb::Env* const env_;
  const std::string path_;
  std::unique_ptr<rocksdb::SequentialFile> file_;
};

// Writes a new file, or replaces the content of an old one. Errors name the file.
class OutputFile {
 public:
  static absl::StatusOr<OutputFile> Create(rocksdb::Env* env, const std::string& path);
  absl::Status Append(std::string_view bytes);
  // Makes the content durable, but not the name in the directory, and closes the file.
  absl::Status Finish();

 private:
  std::string path_;
  std::shared_ptr<rocksdb::WritableFile> file_;
};

// Returns the whole file, or nullopt if it does not exist. Refuses files larger than `bytes_max`.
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

// Copies a file. The copy's content is durable when it returns; its name in the directory is not.
absl::Status CopyFile(rocksdb::Env* env, const std::string& from, const std::string& to);

// The part of a path before its last slash; "." if there is none.
std::string ParentDirectory(const std::string& path);

// The format of everything that this release writes to a disk, a snapshot file or a backup.
inline constexpr uint32_t kDiskFormat = 1;

// The content of a small kvd file: a body in a frame. The frame says what the file is, which format
// it has and which releases may read it, and ends with a checksum. The frame never changes, so
// every release can tell whether it may read the files of any other release.
struct Record {
  std::string kind;  // The file type in at most 12 ASCII bytes, for example "identity".
  uint32_t format = kDiskFormat;
  uint32_t minimum_reader = kDiskFormat;  // A reader of an older format must refuse the file.
  std::string body = {};

  // Whether `reader` parsed the body without error. Only a newer format may have trailing bytes.
  bool WasReadBy(const ByteReader& reader) const;
};

std::string EncodeRecord(const Record& record);
// RecordBytes computes the length of an encoded record from its first kRecordHeadBytes bytes.
inline constexpr size_t kRecordHeadBytes = 28;
uint64_t RecordBytes(std::string_view head);
// Decodes a record of the given kind. Fails if the record is damaged, has another kind or needs a
// newer reader. The error names `origin` (a path) and the next step.
// `known_format` is the newest format that the caller understands.
absl::StatusOr<Record> DecodeRecord(std::string_view bytes, std::string_view kind,
                                    std::string_view origin, uint32_t known_format = kDiskFormat);

// Reads the record at `path`; returns nullopt if there is no file. The record is durable when it
// returns, even if its writer died before the last sync, so callers may act on it.
absl::StatusOr<std::optional<Record>> ReadRecord(rocksdb::Env* env, const std::string& path,
                                                 std::string_view kind);
absl::Status WriteRecord(rocksdb::Env* env, const std::string& path, const Record& record);

// These functions append fixed-width little-endian integers to `bytes`.
void PutU8(std::string& bytes, uint8_t value);
void PutU32(std::string& bytes, uint32_t value);
void PutU64(std::string& bytes, uint64_t value);
void PutBytes(std::string& bytes, std::string_view value);  // Appends a u32 length and the bytes.
std::string EncodeU64(uint64_t value);  // Returns the bytes that PutU64 would append.
// Appends a variable-length integer, as in Protocol Buffers.
inline void PutVarint(std::string& bytes, uint64_t value) {
  for (; value >= 0x80; value >>= 7) bytes.push_back(static_cast<char>(value | 0x80));
  bytes.push_back(static_cast<char>(value));
}

// Decodes the output of PutU32 etc. After a read past the end, ok() is false and values are 0.
class ByteReader {
 public:
  explicit ByteReader(std::string_view bytes) : rest_(bytes) {}
  uint8_t U8();
  uint32_t U32();
  uint64_t U64();
  std::string_view Bytes();  // Reads what PutBytes wrote. Points into the input.
  std::string_view Take(size_t length);
  std::string_view rest() const { return rest_; }
  bool ok() const { return ok_; }
  bool AtEnd() const { return ok_ && rest_.empty(); }

 private:
  std::string_view rest_;
  bool ok_ = true;
};

}  // namespace kv
