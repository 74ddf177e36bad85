#include "storage/disk/files.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <memory>
#include <utility>

#include "base/check.h"
#include "base/entry.h"
#include "base/status.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// A record consists of its kind, kMagic, the format version, the minimum reader version, the body's
// length, the body and a CRC.
constexpr size_t kKindBytes = 12;
constexpr std::string_view kMagic = ".kvd";
static_assert(kRecordHeadBytes == kKindBytes + kMagic.size() + 3 * sizeof(uint32_t));
constexpr size_t kFrameBytes = kRecordHeadBytes + sizeof(uint32_t);
constexpr uint64_t kPieceBytes = size_t{1} << 20;

absl::Status RemoveTree(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, path));
  for (const std::string& name : names) {
    const std::string child = fmt::format("{}/{}", path, name);
    bool is_directory = false;
    RETURN_IF_ERROR(
        FromRocks(env->IsDirectory(child, &is_directory), fmt::format("cannot access {}", child)));
    if (is_directory) {
      RETURN_IF_ERROR(RemoveTree(env, child));
    } else {
      RETURN_IF_ERROR(FromRocks(env->DeleteFile(child), fmt::format("cannot remove {}", child)));
    }
  }
  return FromRocks(env->DeleteDir(path), fmt::format("cannot remove {}", path));
}

}  // namespace

// Matches on the text, because RocksDB drops errno and reports some failed syscalls as corruption.
bool ShowsCorruption(const rocksdb::Status& status) {
  if (status.ok()) return false;
  const std::string text = status.ToString();
  const auto contains = [&text](const char* words) { return text.find(words) != text.npos; };
  const auto has_errno = [&contains](int error) { return contains(std::strerror(error)); };
  if (std::ranges::any_of(std::array{EMFILE, ENFILE, ENOMEM, EACCES, EPERM, ENOSPC}, has_errno)) {
    return false;
  }
  if (status.IsCorruption() || status.IsPathNotFound() || status.IsNotFound()) return true;
  constexpr std::array kReadErrors = {"While pread",     "While reading",        "Req failed",
                                      "for random read", "sequentially reading", "while stat"};
  // Failed reads count as corruption. EBADMSG and EUCLEAN are the file system's checksum errors.
  return std::ranges::any_of(kReadErrors, contains) &&
         (has_errno(EIO) || has_errno(EBADMSG) || has_errno(EUCLEAN));
}

void DropFromPageCache(rocksdb::Env* env, const std::string& directory) {
  for (const auto& name : ListDirectory(env, directory).value_or(std::vector<std::string>())) {
    std::unique_ptr<rocksdb::SequentialFile> file;
    if (name == "LOCK") continue;  // Closing that file would release the lock.
    if (!env->NewSequentialFile(fmt::format("{}/{}", directory, name), &file, {}).ok()) continue;
    file->InvalidateCache(0, 0).PermitUncheckedError();
  }
}

absl::Status FromRocks(const rocksdb::Status& status, std::string_view what) {
  if (status.ok()) return absl::OkStatus();
  const std::string text = ErrorText(status);
  absl::StatusCode code = absl::StatusCode::kUnavailable;
  if (status.IsNotFound() || status.IsPathNotFound()) {
    code = absl::StatusCode::kNotFound;
  } else if (ShowsCorruption(status)) {
    code = absl::StatusCode::kDataLoss;
  } else if (status.IsNoSpace()) {
    return DiskError(ResourceExhausted("{}: disk full; free some space and retry ({})", what, text),
                     DiskErrorType::kOutOfSpace);
  } else if (status.IsInvalidArgument() || status.IsNotSupported()) {
    code = absl::StatusCode::kFailedPrecondition;
  }
  return DiskError(MakeStatus(code, "{}: {}", what, text), TypeOfRocksError(status));
}

InputFile::InputFile(rocksdb::Env* env, std::string path) : env_(env), path_(std::move(path)) {}
InputFile::~InputFile() = default;

absl::StatusOr<std::string> InputFile::Next(uint64_t bytes_max) {
  const std::string what = "cannot read " + path_;
  if (file_ == nullptr) {
    RETURN_IF_ERROR(FromRocks(env_->NewSequentialFile(path_, &file_, rocksdb::EnvOptions()), what));
  }
  std::string piece(std::min(bytes_max, kPieceBytes), '\0');
  rocksdb::Slice read;
  RETURN_IF_ERROR(FromRocks(file_->Read(piece.size(), &read, piece.data()), what));
  if (read.data() != piece.data()) return read.ToString();
  piece.resize(read.size());
  return piece;
}

absl::StatusOr<std::string> InputFile::Take(uint64_t bytes) {
  std::string taken;
  while (taken.size() < bytes) {
    ASSIGN_OR_RETURN(const std::string piece, Next(bytes - taken.size()));
    if (piece.empty()) break;
    taken += piece;
  }
  return taken;
}

absl::StatusOr<OutputFile> OutputFile::Create(rocksdb::Env* env, const std::string& path) {
  std::unique_ptr<rocksdb::WritableFile> file;
  RETURN_IF_ERROR(
      FromRocks(env->NewWritableFile(path, &file, rocksdb::EnvOptions()), "cannot create " + path));
  OutputFile writer;
  writer.path_ = path;
  writer.file_ = std::move(file);
  return writer;
}

absl::Status OutputFile::Append(std::string_view bytes) {
  return FromRocks(file_->Append(bytes), "cannot write " + path_);
}

absl::Status OutputFile::Finish() {
  RETURN_IF_ERROR(FromRocks(file_->Fsync(), "cannot sync " + path_));
  return FromRocks(file_->Close(), "cannot close " + path_);
}

absl::StatusOr<std::optional<std::string>> ReadFile(rocksdb::Env* env, const std::string& path,
                                                    size_t bytes_max) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, path));
  if (!exists) return std::nullopt;
  ASSIGN_OR_RETURN(const uint64_t size, FileBytes(env, path));
  if (size > bytes_max) {
    return DataLoss("{} is corrupt: its size of {} bytes exceeds the limit of {}", path, size,
                    bytes_max);
  }
  return InputFile(env, path).Take(size);
}

absl::Status WriteFileAtomically(rocksdb::Env* env, const std::string& path,
                                 std::string_view bytes) {
  const std::string temporary = path + ".tmp";
  ASSIGN_OR_RETURN(OutputFile file, OutputFile::Create(env, temporary));
  RETURN_IF_ERROR(file.Append(bytes));
  RETURN_IF_ERROR(file.Finish());
  return Rename(env, temporary, path);
}

absl::Status Rename(rocksdb::Env* env, const std::string& from, const std::string& to) {
  RETURN_IF_ERROR(
      FromRocks(env->RenameFile(from, to), fmt::format("cannot rename {} to {}", from, to)));
  return SyncDirectory(env, ParentDirectory(to));
}

absl::Status RemoveFile(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, path));
  if (!exists) return absl::OkStatus();
  RETURN_IF_ERROR(FromRocks(env->DeleteFile(path), fmt::format("cannot remove {}", path)));
  return SyncDirectory(env, ParentDirectory(path));
}

absl::Status SyncFile(rocksdb::Env* env, const std::string& path) {
  const std::string what = fmt::format("cannot sync {}", path);
  std::unique_ptr<rocksdb::RandomRWFile> file;
  RETURN_IF_ERROR(FromRocks(env->NewRandomRWFile(path, &file, rocksdb::EnvOptions()), what));
  RETURN_IF_ERROR(FromRocks(file->Fsync(), what));
  return FromRocks(file->Close(), what);
}

absl::Status SyncDirectory(rocksdb::Env* env, const std::string& path) {
  const std::string what = fmt::format("cannot sync the directory {}", path);
  std::unique_ptr<rocksdb::Directory> directory;
  RETURN_IF_ERROR(FromRocks(env->NewDirectory(path, &directory), what));
  RETURN_IF_ERROR(FromRocks(directory->Fsync(), what));
  return FromRocks(directory->Close(), what);
}

absl::Status CreateDirectory(rocksdb::Env* env, const std::string& path) {
  RETURN_IF_ERROR(FromRocks(env->CreateDirIfMissing(path),
                            fmt::format("cannot create the directory {}", path)));
  return SyncDirectory(env, ParentDirectory(path));
}

absl::Status CreateDirectories(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, path));
  if (exists) return absl::OkStatus();
  const std::string parent = ParentDirectory(path);
  if (parent != path && parent != ".") RETURN_IF_ERROR(CreateDirectories(env, parent));
  return CreateDirectory(env, path);
}

absl::Status RemoveDirectory(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, path));
  if (!exists) return absl::OkStatus();
  RETURN_IF_ERROR(RemoveTree(env, path));
  return SyncDirectory(env, ParentDirectory(path));
}

absl::StatusOr<std::vector<std::string>> ListDirectory(rocksdb::Env* env, const std::string& path) {
  std::vector<std::string> names;
  RETURN_IF_ERROR(
      FromRocks(env->GetChildren(path, &names), fmt::format("cannot list the directory {}", path)));
  std::erase_if(names, [](const std::string& name) { return name == "." || name == ".."; });
  std::sort(names.begin(), names.end());
  return names;
}

absl::StatusOr<uint64_t> FileBytes(rocksdb::Env* env, const std::string& path) {
  uint64_t bytes = 0;
  RETURN_IF_ERROR(FromRocks(env->GetFileSize(path, &bytes), fmt::format("cannot read {}", path)));
  return bytes;
}

absl::StatusOr<bool> FileExists(rocksdb::Env* env, const std::string& path) {
  rocksdb::Status status = env->FileExists(path);
  if (status.IsNotFound()) {
    // RocksDB also maps EACCES to NotFound. Detect that with GetFileSize, and return an error.
    uint64_t unused = 0;
    status = env->GetFileSize(path, &unused);
    if (status.ToString().find(std::strerror(EACCES)) == std::string::npos) return false;
  }
  RETURN_IF_ERROR(FromRocks(status, fmt::format("cannot access {}", path)));
  return true;
}

absl::Status CopyFile(rocksdb::Env* env, const std::string& from, const std::string& to) {
  InputFile source(env, from);
  ASSIGN_OR_RETURN(OutputFile copy, OutputFile::Create(env, to));
  while (true) {
    ASSIGN_OR_RETURN(const std::string piece, source.Next());
    if (piece.empty()) return copy.Finish();
    RETURN_IF_ERROR(copy.Append(piece));
  }
}

std::string ParentDirectory(const std::string& path) {
  const size_t slash = path.rfind('/');
  if (slash == std::string::npos) return ".";
  return slash == 0 ? "/" : path.substr(0, slash);
}

bool Record::WasFullyParsedBy(const ByteReader& reader) const {
  return format > kDiskFormat ? reader.ok() : reader.AtEnd();
}

std::string EncodeRecord(const Record& record) {
  KV_CHECK(record.kind.size() <= kKindBytes, record.kind);
  std::string bytes = record.kind;
  bytes.resize(kKindBytes, '\0');
  bytes += kMagic;
  PutU32(bytes, record.format);
  PutU32(bytes, record.minimum_reader);
  PutBytes(bytes, record.body);
  PutU32(bytes, Crc32c(bytes));
  return bytes;
}

uint64_t RecordBytes(std::string_view head) {
  ByteReader length(head.substr(0, kRecordHeadBytes).substr(kRecordHeadBytes - sizeof(uint32_t)));
  return kFrameBytes + uint64_t{length.U32()};
}

absl::StatusOr<Record> DecodeRecord(std::string_view bytes, std::string_view kind,
                                    std::string_view origin, uint32_t known_format) {
  const auto corrupt = [origin](std::string_view how) {
    return DataLoss("{} is corrupt: {}; replace it with an intact copy", origin, how);
  };
  if (bytes.size() < kFrameBytes) {
    return corrupt(fmt::format("{} bytes is too short for a \"{}\" file", bytes.size(), kind));
  }
  const std::string_view content = bytes.substr(0, bytes.size() - sizeof(uint32_t));
  const uint32_t stored = ByteReader(bytes.substr(content.size())).U32();
  const uint32_t computed = Crc32c(content);
  if (stored != computed) {
    return corrupt(fmt::format("checksum mismatch: got {:08x}, expected {:08x}", computed, stored));
  }
  ByteReader reader(content);
  std::string found(reader.Take(kKindBytes));
  while (!found.empty() && found.back() == '\0') found.pop_back();
  if (reader.Take(kMagic.size()) != kMagic) {
    return FailedPrecondition("{} is not a kvd file", origin);
  }
  Record record{.kind = found};
  record.format = reader.U32();
  record.minimum_reader = reader.U32();
  record.body = std::string(reader.Bytes());
  if (!reader.AtEnd()) return corrupt("its length does not match its content");
  if (found != kind) {
    return FailedPrecondition(
        "{} has file type \"{}\", expected \"{}\"; replace it with the correct file", origin, found,
        kind);
  }
  if (record.minimum_reader > known_format) {
    return FailedPrecondition(
        "{} was written by a newer release: it requires format {}, but this release supports "
        "formats up to {}; use the release that wrote it or a later one",
        origin, record.minimum_reader, known_format);
  }
  return record;
}

absl::StatusOr<std::optional<Record>> ReadRecord(rocksdb::Env* env, const std::string& path,
                                                 std::string_view kind) {
  // Sync the directory before reading. The writer may have crashed between its rename and its sync,
  // so a power loss could still undo the rename after the caller has acted on the record.
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, path));
  if (!exists) return std::nullopt;
  RETURN_IF_ERROR(SyncDirectory(env, ParentDirectory(path)));
  ASSIGN_OR_RETURN(const std::optional<std::string> bytes, ReadFile(env, path));
  if (!bytes) return std::nullopt;
  return DecodeRecord(*bytes, kind, path);
}

absl::Status WriteRecord(rocksdb::Env* env, const std::string& path, const Record& record) {
  return WriteFileAtomically(env, path, EncodeRecord(record));
}

}  // namespace kv
