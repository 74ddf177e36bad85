#include "storage/disk/checked_file.h"

#include <rocksdb/env.h>
#include <rocksdb/file_system.h>

#include <algorithm>
#include <utility>

#include "base/entry.h"
#include "base/status.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

constexpr size_t kCheckedPieceBytes = size_t{1} << 20;

absl::Status ReadFailed(const std::string& path, const rocksdb::Status& status) {
  if (status.IsPathNotFound() || status.IsNotFound()) return CorruptFile(path, "it is missing");
  if (ShowsCorruption(status)) {
    return CorruptFile(path, ErrorText(status), TypeOfRocksError(status));
  }
  return FromRocks(status, "cannot read " + path);
}

}  // namespace

absl::Status CorruptFile(const std::string& path, std::string_view how, DiskErrorType type) {
  return DiskError(DataLoss("{} is corrupt: {}", path, how), type);
}

absl::Status CheckFileSize(rocksdb::Env* env, const std::string& directory,
                           const ExpectedFile& file) {
  const std::string path = directory + "/" + file.name;
  uint64_t bytes = 0;
  RETURN_IF_ERROR(ReadFailed(path, env->GetFileSize(path, &bytes)));
  if (bytes == file.bytes || (file.grows && bytes > file.bytes)) return absl::OkStatus();
  return CorruptFile(path,
                     fmt::format("size mismatch: got {} bytes, expected {}", bytes, file.bytes));
}

absl::StatusOr<ExpectedFile> MeasureFile(rocksdb::Env* env, const std::string& directory,
                                         const std::string& name) {
  ExpectedFile file{.name = name, .crc32c = 0};
  InputFile input(env, directory + "/" + name);
  while (true) {
    ASSIGN_OR_RETURN(const std::string piece, input.Next(size_t{64} << 10));
    if (piece.empty()) return file;
    file.bytes += piece.size();
    file.crc32c = Crc32c(piece, *file.crc32c);
  }
}

CheckedFile::CheckedFile(rocksdb::Env* env, std::string directory, ExpectedFile file, ReadFrom from)
    : env_(env),
      directory_(std::move(directory)),
      file_(std::move(file)),
      path_(directory_ + "/" + file_.name),
      from_(from),
      direct_(from == ReadFrom::kDisk) {}

absl::StatusOr<std::string> CheckedFile::Next() {
  if (offset_ == 0) RETURN_IF_ERROR(CheckFileSize(env_, directory_, file_));
  const size_t bytes = std::min<uint64_t>(kCheckedPieceBytes, file_.bytes - offset_);
  if (bytes == 0) return std::string();
  absl::StatusOr<std::string> piece = ReadUnchecked(offset_, bytes);
  if (direct_ && !piece.ok() && !absl::IsDataLoss(piece.status())) {
    // Retry with buffered I/O, in case the file system doesn't support direct I/O.
    direct_ = false;
    handle_.reset();
    piece = ReadUnchecked(offset_, bytes);
  }
  if (from_ == ReadFrom::kDisk) handle_.reset();
  RETURN_IF_ERROR(piece.status());
  offset_ += bytes;
  crc32c_ = Crc32c(*piece, crc32c_);
  if (offset_ < file_.bytes) return piece;
  if (!file_.crc32c || crc32c_ == *file_.crc32c) return piece;
  return CorruptFile(
      path_, fmt::format("checksum mismatch: got {:08x}, expected {:08x}", crc32c_, *file_.crc32c));
}

absl::StatusOr<uint32_t> CheckedFile::ReadAll() {
  do {
    RETURN_IF_ERROR(Next().status());
  } while (offset_ < file_.bytes);
  return crc32c_;
}

absl::StatusOr<std::string> CheckedFile::ReadUnchecked(uint64_t offset, size_t bytes) {
  if (handle_ == nullptr) {
    rocksdb::FileOptions options;
    options.use_direct_reads = direct_;
    std::unique_ptr<rocksdb::FSRandomAccessFile> file;
    RETURN_IF_ERROR(ReadFailed(
        path_, env_->GetFileSystem()->NewRandomAccessFile(path_, options, &file, nullptr)));
    handle_ = std::move(file);
  }
  // Direct I/O needs an address and a length that are multiples of the sector size.
  const size_t unit = direct_ ? handle_->GetRequiredBufferAlignment() : 1;
  std::string buffer(bytes + 2 * unit, '\0');
  const size_t padding = -reinterpret_cast<uintptr_t>(buffer.data()) % unit;
  char* const start = buffer.data() + padding;
  const size_t aligned_bytes = (bytes + unit - 1) / unit * unit;
  rocksdb::Slice read;
  RETURN_IF_ERROR(
      ReadFailed(path_, handle_->Read(offset, aligned_bytes, {}, &read, start, nullptr)));
  if (read.size() < bytes) {
    return CorruptFile(path_,
                       fmt::format("it is truncated (expected at least {} bytes)", offset + bytes));
  }
  if (read.data() != buffer.data()) buffer.assign(read.data(), bytes);
  buffer.resize(bytes);
  return buffer;
}

}  // namespace kv
