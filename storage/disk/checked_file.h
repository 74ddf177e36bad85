// Reads RocksDB files and verifies them against the checksums recorded when they were written. All
// functions block. A corrupt, missing or unreadable file yields a DataLoss error that names it.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"

namespace rocksdb {
class FSRandomAccessFile;
}

namespace kv {

// The size and checksum that a file had when it was written.
struct ExpectedFile {
  std::string name;
  uint64_t bytes = 0;
  // Unset if kvd 0.1.0 wrote the file, in which case only size and I/O errors are detected.
  std::optional<uint32_t> crc32c = {};
  bool grows = false;  // If true, the file may be longer than `bytes`; the rest is unchecked.
};

absl::Status CorruptFile(const std::string& path, std::string_view how,
                         DiskErrorType type = DiskErrorType::kCorrupt);
absl::Status CheckFileSize(rocksdb::Env* env, const std::string& directory,
                           const ExpectedFile& file);
// Returns the current size and CRC-32C of a file, so that later changes can be detected.
absl::StatusOr<ExpectedFile> MeasureFile(rocksdb::Env* env, const std::string& directory,
                                         const std::string& name);

// Returns the expected size and checksum of each of `names` in a checkpoint or closed database. For
// SST and blob files these come from the MANIFEST, which is itself validated. All other files, and
// all files in a directory without CURRENT, are measured with MeasureFile.
absl::StatusOr<std::vector<ExpectedFile>> ListExpectedFiles(rocksdb::Env* env,
                                                            const std::string& path,
                                                            const std::vector<std::string>& names);

// kDisk uses direct I/O where the file system supports it, and closes the file after each chunk.
enum class ReadFrom { kPageCache, kDisk };

class CheckedFile {
 public:
  CheckedFile(rocksdb::Env* env, std::string directory, ExpectedFile file,
              ReadFrom from = ReadFrom::kPageCache);

  // Returns up to 1 MiB, or "" at the end. The checksum is verified only with the last chunk, so
  // earlier chunks may contain corrupt data.
  absl::StatusOr<std::string> Next();
  absl::StatusOr<uint32_t> ReadAll();  // Returns the checksum of the file.
  absl::StatusOr<std::string> ReadUnchecked(uint64_t offset, size_t bytes);
  uint64_t offset() const { return offset_; }

 private:
  rocksdb::Env* const env_;
  const std::string directory_;
  const ExpectedFile file_;
  const std::string path_;
  const ReadFrom from_;
  bool direct_;
  std::shared_ptr<rocksdb::FSRandomAccessFile> handle_;
  uint64_t offset_ = 0;
  uint32_t crc32c_ = 0;
};

}  // namespace kv
