#include "storage/snapshot/snapshot_file.h"

#include <algorithm>
#include <utility>

#include "base/entry.h"
#include "base/status.h"

namespace kv {
namespace {

constexpr std::string_view kSnapshotFileKind = "kvd backup";
constexpr uint64_t kHeaderBytesMax = uint64_t{16} << 20;

absl::Status CorruptSnapshotFile(const std::string& path, std::string_view how) {
  return DataLoss("the backup {} is corrupt: {}; use another copy of it, or another backup", path,
                  how);
}

absl::Status NotASnapshotFile(const std::string& path, std::string_view why) {
  return FailedPrecondition(
      "{} is not a kvd or etcd backup, or is incomplete: {}; use a file created by \"snapshot "
      "save\"",
      path, why);
}

// Reads between 1 and `bytes` bytes of a snapshot file.
absl::StatusOr<std::string> NextPiece(InputFile& input, uint64_t bytes) {
  ASSIGN_OR_RETURN(std::string piece, input.Next(bytes));
  if (piece.empty()) return CorruptSnapshotFile(input.path(), "it was truncated while being read");
  return piece;
}

absl::Status RejectCompressedFile(rocksdb::Env* env, const std::string& path) {
  constexpr std::tuple<std::string_view, size_t, std::string_view> kSignatures[] = {
      {"gzip", 0, "\x1f\x8b"},         {"zip", 0, "PK\3\4"}, {"xz", 1, "7zXZ"}, {"bzip2", 0, "BZh"},
      {"zstd", 0, "\x28\xb5\x2f\xfd"}, {"tar", 257, "ustar"}};
  const std::string head = InputFile(env, path).Take(kSnapshotFileBlockBytes).value_or("");
  for (const auto& [program, offset, signature] : kSignatures) {
    if (head.starts_with(kSnapshotFileKind) || head.find(signature, offset) != offset) continue;
    return FailedPrecondition("{} is in {} format; extract the backup from it first", path,
                              program);
  }
  return absl::OkStatus();
}

// The size of the snapshot file without its checksum.
absl::StatusOr<uint64_t> ContentBytes(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const uint64_t size, FileBytes(env, path));
  if (size == 0) return NotASnapshotFile(path, "it is empty");
  RETURN_IF_ERROR(RejectCompressedFile(env, path));
  if (size % kSnapshotFileBlockBytes != Sha256::kBytes) {
    return NotASnapshotFile(path, fmt::format("{} bytes is not a valid backup size", size));
  }
  return size - Sha256::kBytes;
}

absl::StatusOr<SnapshotFileHeader> DecodeFileHeader(std::string_view bytes,
                                                    const std::string& path) {
  ASSIGN_OR_RETURN(const Record record, DecodeRecord(bytes, kSnapshotFileKind, path));
  ByteReader reader(record.body);
  SnapshotFileHeader header;
  header.cluster_id = reader.U64();
  header.cluster_version = reader.U32();
  header.revision = static_cast<Revision>(reader.U64());
  header.compacted = static_cast<Revision>(reader.U64());
  header.keys = static_cast<int64_t>(reader.U64());
  const std::string_view manifest = reader.Bytes();
  if (!record.WasFullyParsedBy(reader) || header.revision < 1 || header.keys < 0) {
    return CorruptSnapshotFile(path, "its header contains invalid values");
  }
  ASSIGN_OR_RETURN(header.manifest, DecodeManifest(manifest));
  return header;
}

// Reads the header and checks it against the file's size. Stores the raw header in `bytes`.
absl::StatusOr<SnapshotFileHeader> TakeHeader(InputFile& input, uint64_t content_bytes,
                                              std::string& bytes) {
  const std::string& path = input.path();
  ASSIGN_OR_RETURN(bytes, input.Take(std::min<uint64_t>(content_bytes, kRecordHeadBytes)));
  if (!bytes.starts_with(kSnapshotFileKind)) {
    return NotASnapshotFile(path, "it does not start with a backup header");
  }
  const uint64_t length = bytes.size() < kRecordHeadBytes ? UINT64_MAX : RecordBytes(bytes);
  if (length > std::min(content_bytes, kHeaderBytesMax)) {
    return CorruptSnapshotFile(path, "its header has an invalid length");
  }
  ASSIGN_OR_RETURN(const std::string rest, input.Take(length - bytes.size()));
  bytes += rest;
  ASSIGN_OR_RETURN(SnapshotFileHeader header, DecodeFileHeader(bytes, path));
  uint64_t expected = bytes.size();
  for (const ManifestEntry& file : header.manifest.files) {
    if (file.bytes > content_bytes) return CorruptSnapshotFile(path, "it is truncated");
    expected += file.bytes;
  }
  if (expected + SnapshotFilePadding(expected) != content_bytes) {
    return CorruptSnapshotFile(
        path, fmt::format("it has {} bytes, but its header specifies {}", content_bytes, expected));
  }
  return header;
}

// Reads and verifies one file of the snapshot. Copies it into the directory `target`, if given.
absl::Status TakeFile(InputFile& input, const ManifestEntry& file, rocksdb::Env* env,
                      const std::string& target, uint32_t& crc32c) {
  std::optional<OutputFile> copy;
  if (!target.empty()) {
    ASSIGN_OR_RETURN(copy, OutputFile::Create(env, target + "/" + file.name));
  }
  uint32_t file_crc32c = 0;
  for (uint64_t bytes_left = file.bytes; bytes_left > 0;) {
    ASSIGN_OR_RETURN(const std::string part, NextPiece(input, bytes_left));
    file_crc32c = Crc32c(part, file_crc32c);
    crc32c = Crc32c(part, crc32c);
    if (copy) RETURN_IF_ERROR(copy->Append(part));
    bytes_left -= part.size();
  }
  if (file_crc32c == file.crc32c) return copy ? copy->Finish() : absl::OkStatus();
  return CorruptSnapshotFile(
      input.path(), fmt::format("checksum mismatch in {}: got {:08x}, expected {:08x}", file.name,
                                file_crc32c, file.crc32c));
}

}  // namespace

std::string OriginOf(uint64_t cluster_id) {
  return cluster_id == 0 ? "etcd" : fmt::format("cluster {:x}", cluster_id);
}

std::string EncodeSnapshotFileHeader(const SnapshotFileHeader& header) {
  Record record{.kind = std::string(kSnapshotFileKind)};
  PutU64(record.body, header.cluster_id);
  PutU32(record.body, header.cluster_version);
  PutU64(record.body, static_cast<uint64_t>(header.revision));
  PutU64(record.body, static_cast<uint64_t>(header.compacted));
  PutU64(record.body, static_cast<uint64_t>(header.keys));
  PutBytes(record.body, EncodeManifest(header.manifest));
  return EncodeRecord(record);
}

bool HasSnapshotFileHeader(rocksdb::Env* env, const std::string& path) {
  return InputFile(env, path).Take(kSnapshotFileKind.size()).value_or("") == kSnapshotFileKind;
}

size_t SnapshotFilePadding(uint64_t bytes) {
  return static_cast<size_t>((kSnapshotFileBlockBytes - bytes % kSnapshotFileBlockBytes) %
                             kSnapshotFileBlockBytes);
}

SnapshotFileSource::SnapshotFileSource(rocksdb::Env* env, Snapshot snapshot,
                                       SnapshotFileHeader header)
    : env_(env),
      path_(snapshot.path),
      header_(EncodeSnapshotFileHeader(header)),
      left_(header_.size() + snapshot.manifest.TotalBytes()),
      body_([files = std::make_shared<SnapshotReader>(env, std::move(snapshot))] {
        return files->Next();
      }) {
  left_ += SnapshotFilePadding(left_);
}

SnapshotFileSource::SnapshotFileSource(rocksdb::Env* env, std::string directory, std::string header,
                                       Body body, uint64_t body_bytes, std::string_view version)
    : env_(env),
      path_(std::move(directory)),
      header_(std::move(header)),
      left_(header_.size() + body_bytes),
      body_(std::move(body)),
      version_(version) {}

SnapshotFileSource::~SnapshotFileSource() {
  body_ = nullptr;  // Release body_ first, because it may keep a database in the directory open.
  // Errors are ignored, because the next startup removes leftover directories.
  RemoveDirectory(env_, path_).IgnoreError();
}

absl::StatusOr<SnapshotFileSource::Piece> SnapshotFileSource::Next() {
  if (left_ == 0) {
    if (ended_) return Piece{.bytes = ""};
    ended_ = true;
    return Piece{.bytes = sum_.Finish()};
  }
  std::string bytes = std::exchange(header_, {});
  if (bytes.empty()) {
    ASSIGN_OR_RETURN(bytes, body_());
  }
  if (bytes.empty()) bytes.assign(left_, '\0');  // Only the padding is left.
  sum_.Append(bytes);
  left_ -= bytes.size();
  return Piece{.bytes = std::move(bytes), .left = left_};
}

absl::StatusOr<std::string> ComputeFileSha256(rocksdb::Env* env, const std::string& path,
                                              uint64_t content_bytes, CheckSha256 check,
                                              const OnProgress& progress) {
  InputFile input(env, path);
  Sha256 sum;
  for (uint64_t bytes_left = content_bytes; bytes_left > 0;) {
    ASSIGN_OR_RETURN(const std::string part, NextPiece(input, bytes_left));
    sum.Append(part);
    bytes_left -= part.size();
    RETURN_IF_ERROR(progress("verifying the checksum", content_bytes - bytes_left, content_bytes));
  }
  ASSIGN_OR_RETURN(const std::string stored, input.Take(Sha256::kBytes));
  const std::string computed = sum.Finish();
  if (stored == computed || check == CheckSha256::kNo) return HexOf(computed);
  return CorruptSnapshotFile(
      path, fmt::format("its SHA-256 is {}, expected {}", HexOf(computed), HexOf(stored)));
}

absl::StatusOr<SnapshotInfo> ReadSnapshotFile(rocksdb::Env* env, const std::string& path,
                                              CheckSha256 check, const std::string& target,
                                              const OnProgress& progress) {
  ASSIGN_OR_RETURN(const uint64_t content_bytes, ContentBytes(env, path));
  InputFile input(env, path);
  // Check the header before the SHA-256, so that a file of another type is not reported as corrupt.
  std::string header_bytes;
  absl::StatusOr<SnapshotFileHeader> header = TakeHeader(input, content_bytes, header_bytes);
  if (absl::IsFailedPrecondition(header.status())) return header.status();
  std::string sha256;
  if (check == CheckSha256::kYes || target.empty()) {
    ASSIGN_OR_RETURN(sha256, ComputeFileSha256(env, path, content_bytes, check, progress));
  }
  if (!header.ok()) return header.status();

  SnapshotInfo info{.header = *std::move(header),
                    .bytes = content_bytes,
                    .crc32c = Crc32c(header_bytes),
                    .sha256 = std::move(sha256),
                    .extracted_bytes = content_bytes};
  if (!target.empty()) RETURN_IF_ERROR(CreateDirectory(env, target));
  uint64_t done = 0;
  for (const ManifestEntry& file : info.header.manifest.files) {
    RETURN_IF_ERROR(TakeFile(input, file, env, target, info.crc32c));
    done += file.bytes;
    RETURN_IF_ERROR(
        progress(target.empty() ? "verifying the files" : "extracting", done, content_bytes));
  }
  if (target.empty()) return info;
  RETURN_IF_ERROR(WriteFileAtomically(env, fmt::format("{}/{}", target, kManifestName),
                                      EncodeManifest(info.header.manifest)));
  return info;
}

void SnapshotFileChecker::Append(std::string_view bytes) {
  bytes_ += bytes.size();
  last_.append(bytes);
  const size_t hashable_bytes = last_.size() - std::min(last_.size(), Sha256::kBytes);
  sum_.Append(std::string_view(last_).substr(0, hashable_bytes));
  last_.erase(0, hashable_bytes);
}

absl::Status SnapshotFileChecker::Finish() {
  if (bytes_ % kSnapshotFileBlockBytes != Sha256::kBytes) {
    return DataLoss("the backup download was truncated after {} bytes; save the backup again",
                    bytes_);
  }
  const std::string computed = sum_.Finish();
  if (computed != last_) {
    return DataLoss(
        "the backup was corrupted in transit: its SHA-256 is {}, expected {}; save the backup "
        "again",
        HexOf(computed), HexOf(last_));
  }
  return absl::OkStatus();
}

absl::StatusOr<SnapshotFileWriter> SnapshotFileWriter::Create(rocksdb::Env* env,
                                                              const std::string& path) {
  ASSIGN_OR_RETURN(OutputFile file, OutputFile::Create(env, path + ".part"));
  return SnapshotFileWriter(env, path, std::move(file));
}

SnapshotFileWriter::SnapshotFileWriter(rocksdb::Env* env, std::string path, OutputFile file)
    : env_(env), path_(std::move(path)), file_(std::make_unique<OutputFile>(std::move(file))) {}

SnapshotFileWriter::~SnapshotFileWriter() {
  if (file_ == nullptr) return;
  file_.reset();
  RemoveFile(env_, PartPath()).IgnoreError();
}

absl::Status SnapshotFileWriter::Append(std::string_view bytes) {
  RETURN_IF_ERROR(file_->Append(bytes));
  checker_.Append(bytes);
  return absl::OkStatus();
}

absl::Status SnapshotFileWriter::Finish() {
  RETURN_IF_ERROR(checker_.Finish());
  RETURN_IF_ERROR(file_->Finish());
  RETURN_IF_ERROR(Rename(env_, PartPath(), path_));
  file_.reset();
  return absl::OkStatus();
}

}  // namespace kv
