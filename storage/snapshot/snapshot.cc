#include "storage/snapshot/snapshot.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "storage/db/database.h"

namespace kv {
namespace {

constexpr std::string_view kSnapshotKind = "kvd snapshot";
constexpr size_t kNameBytesMax = 128;
constexpr size_t kFileBytesMin = 4 + 1 + 8 + 4;  // The smallest encoded ManifestEntry.

bool IsFileName(std::string_view name) {
  if (name.empty() || name.size() > kNameBytesMax || name.front() == '.') return false;
  return std::all_of(name.begin(), name.end(), [](char c) {
    return absl::ascii_isalnum(static_cast<unsigned char>(c)) || c == '.' || c == '-' || c == '_';
  });
}

absl::StatusOr<ManifestEntry> Describe(rocksdb::Env* env, const std::string& directory,
                                       const ExpectedFile& file, Checksums checksums) {
  ManifestEntry described{.name = file.name, .bytes = file.bytes, .crc32c = 0};
  if (checksums == Checksums::kSmallFiles && IsDataFile(file.name)) return described;
  ASSIGN_OR_RETURN(described.crc32c, CheckedFile(env, directory, file).ReadAll());
  return described;
}

absl::Status CompareFiles(rocksdb::Env* env, const Snapshot& snapshot,
                          const std::vector<std::string>& names, Checksums checksums) {
  ASSIGN_OR_RETURN(const auto written, ListExpectedFiles(env, snapshot.path, names));
  for (size_t i = 0; i < names.size(); ++i) {
    const ManifestEntry& expected = snapshot.manifest.files[i];
    ASSIGN_OR_RETURN(const ManifestEntry found,
                     Describe(env, snapshot.path, written[i], checksums));
    if (found.bytes == expected.bytes && found.crc32c == expected.crc32c) continue;
    return CorruptFile(
        snapshot.path + "/" + names[i],
        fmt::format("got {} bytes with checksum {:08x}, expected {} bytes with checksum {:08x}",
                    found.bytes, found.crc32c, expected.bytes, expected.crc32c));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::vector<std::string>> DatabaseFiles(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(std::vector<std::string> names, ListDirectory(env, path));
  std::erase(names, kManifestName);
  return names;
}

}  // namespace

uint64_t SnapshotManifest::TotalBytes() const {
  uint64_t total = 0;
  for (const ManifestEntry& file : files) total += file.bytes;
  return total;
}

std::string EncodeManifest(const SnapshotManifest& manifest) {
  Record record{.kind = std::string(kSnapshotKind)};
  PutU64(record.body, manifest.position.index);
  PutU64(record.body, manifest.position.term);
  PutBytes(record.body, manifest.members);
  PutU32(record.body, static_cast<uint32_t>(manifest.files.size()));
  for (const ManifestEntry& file : manifest.files) {
    PutBytes(record.body, file.name);
    PutU64(record.body, file.bytes);
    PutU32(record.body, file.crc32c);
  }
  return EncodeRecord(record);
}

absl::StatusOr<SnapshotManifest> DecodeManifest(std::string_view bytes) {
  ASSIGN_OR_RETURN(const Record record,
                   DecodeRecord(bytes, kSnapshotKind, "the snapshot's manifest"));
  SnapshotManifest manifest;
  ByteReader reader(record.body);
  manifest.position.index = reader.U64();
  manifest.position.term = reader.U64();
  manifest.members = std::string(reader.Bytes());
  const uint32_t count = reader.U32();
  manifest.files.reserve(std::min<size_t>(count, reader.rest().size() / kFileBytesMin));
  for (uint32_t i = 0; i < count && reader.ok(); ++i) {
    ManifestEntry file;
    file.name = std::string(reader.Bytes());
    file.bytes = reader.U64();
    file.crc32c = reader.U32();
    const bool in_order = manifest.files.empty() || manifest.files.back().name < file.name;
    if (reader.ok() && (!IsFileName(file.name) || file.name == kManifestName || !in_order)) {
      return InvalidArgument(
          "the snapshot is invalid: its manifest has the invalid file name \"{}\"; take a new "
          "snapshot",
          file.name);
    }
    manifest.files.push_back(std::move(file));
  }
  if (!record.WasFullyParsedBy(reader)) {
    return InvalidArgument("the snapshot is invalid: its manifest {}; take a new snapshot",
                           reader.ok() ? "has unknown extra fields" : "is truncated");
  }
  return manifest;
}

absl::StatusOr<Snapshot> WriteManifest(rocksdb::Env* env, const std::string& path,
                                       Position position, std::string members,
                                       Checksums checksums) {
  Snapshot snapshot{.path = path, .manifest = {position, std::move(members), {}}};
  ASSIGN_OR_RETURN(const std::vector<std::string> names, DatabaseFiles(env, path));
  ASSIGN_OR_RETURN(const std::vector<ExpectedFile> files, ListExpectedFiles(env, path, names));
  for (const ExpectedFile& written : files) {
    RETURN_IF_ERROR(SyncFile(env, path + "/" + written.name));
    ASSIGN_OR_RETURN(ManifestEntry file, Describe(env, path, written, checksums));
    snapshot.manifest.files.push_back(std::move(file));
  }
  RETURN_IF_ERROR(WriteFileAtomically(env, fmt::format("{}/{}", path, kManifestName),
                                      EncodeManifest(snapshot.manifest)));
  return snapshot;
}

absl::StatusOr<Snapshot> VerifySnapshot(rocksdb::Env* env, const std::string& path,
                                        Checksums checksums) {
  const std::string manifest_path = fmt::format("{}/{}", path, kManifestName);
  ASSIGN_OR_RETURN(const std::optional<std::string> bytes, ReadFile(env, manifest_path));
  if (!bytes) {
    return NotFound("the snapshot {} is incomplete: {} is missing; take a new snapshot", path,
                    kManifestName);
  }
  Snapshot snapshot{.path = path, .manifest = {}};
  ASSIGN_OR_RETURN(snapshot.manifest, DecodeManifest(*bytes));
  ASSIGN_OR_RETURN(const std::vector<std::string> names, DatabaseFiles(env, path));
  const std::vector<ManifestEntry>& files = snapshot.manifest.files;
  if (!std::ranges::equal(files, names, {}, &ManifestEntry::name)) {
    return DataLoss(
        "the snapshot {} is corrupt: its {} files do not match the {} files in its manifest; take "
        "a new snapshot, or run the restore again",
        path, names.size(), files.size());
  }
  absl::Status compared = CompareFiles(env, snapshot, names, checksums);
  if (compared.ok()) return snapshot;
  if (!absl::IsDataLoss(compared)) return compared;
  return Annotate(compared, "{}; take a new snapshot, or run the restore again", Message(compared));
}

absl::Status PlaceSnapshot(rocksdb::Env* env, const Snapshot& snapshot, const std::string& target) {
  for (const ManifestEntry& file : snapshot.manifest.files) {
    RETURN_IF_ERROR(SyncFile(env, snapshot.path + "/" + file.name));
  }
  RETURN_IF_ERROR(SyncDirectory(env, snapshot.path));
  RETURN_IF_ERROR(Rename(env, snapshot.path, target));
  RETURN_IF_ERROR(SyncDirectory(env, ParentDirectory(snapshot.path)));
  return RemoveFile(env, fmt::format("{}/{}", target, kManifestName));
}

absl::Status LinkSnapshot(rocksdb::Env* env, const Snapshot& snapshot, const std::string& target) {
  RETURN_IF_ERROR(CreateDirectory(env, target));
  for (const ManifestEntry& file : snapshot.manifest.files) {
    const std::string from = snapshot.path + "/" + file.name;
    const std::string to = target + "/" + file.name;
    // Hard-link the immutable SST and blob files. Copy the rest, because RocksDB may modify them.
    if (IsDataFile(file.name) && env->LinkFile(from, to).ok()) {
      RETURN_IF_ERROR(SyncFile(env, from));
    } else {
      RETURN_IF_ERROR(CopyFile(env, from, to));
    }
  }
  return SyncDirectory(env, target);
}

absl::StatusOr<std::string> SnapshotReader::Next() {
  for (; file_ < snapshot_.manifest.files.size(); ++file_) {
    const ManifestEntry& file = snapshot_.manifest.files[file_];
    if (!open_) {
      open_.emplace(env_, snapshot_.path, ExpectedFile{file.name, file.bytes, file.crc32c});
    }
    absl::StatusOr<std::string> piece = open_->Next();
    if (!piece.ok() && snapshot_.on_read_error) snapshot_.on_read_error(piece.status());
    if (!piece.ok() || !piece->empty()) return piece;
    open_.reset();
  }
  return std::string();
}

}  // namespace kv
