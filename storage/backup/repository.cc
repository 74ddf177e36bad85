#include "storage/backup/repository.h"

#include <fmt/ranges.h>
#include <zstd.h>

#include <algorithm>
#include <array>
#include <ranges>
#include <type_traits>
#include <utility>

#include "base/check.h"
#include "base/log_limit.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv::backup {
namespace {

constexpr std::string_view kHeadKind = "kvd archive";
constexpr size_t kHeadBytesMax = 4096;
constexpr size_t kManifestBytesMax = size_t{16} << 20;
constexpr size_t kSegmentBytesMax = size_t{128} << 20;  // A few MiB plus one huge request.
constexpr int kCompressionLevel = 1;

std::string FolderOf(uint64_t cluster_id) { return fmt::format("{:016x}/", cluster_id); }

ObjectStore::Source SourceOf(std::string bytes) {
  return [bytes = std::move(bytes)]() mutable { return std::exchange(bytes, {}); };
}

bool AgreeWithName(std::string_view entries, const Segment& segment) {
  Point at = segment.from;
  while (const std::optional<LoggedEntry> entry = TakeEntry(entries)) {
    if (entry->at.index != at.index + 1) return false;
    at = entry->at;
  }
  return entries.empty() && at == segment.to;
}

// Whether a cluster's folder is known to contain nothing but the format's subfolders, all empty.
// A versioned MinIO or SeaweedFS bucket keeps listing those after their objects were deleted.
bool IsEmptyBackup(ObjectStore& store, const std::string& folder) {
  constexpr std::array<std::string_view, 4> kSubfolders = {kBasesFolder, kFilesFolder, kLogFolder,
                                                           kVerifiedFolder};
  std::vector<std::string> subfolders;
  bool empty = true;
  const absl::Status listed = store.List(folder, "", [&](std::string_view name, uint64_t) {
    subfolders.push_back(folder + std::string(name));
    empty = std::ranges::count(kSubfolders, name) > 0;
    return empty;
  });
  const auto stop_at_first = [&empty](std::string_view, uint64_t) {
    empty = false;
    return false;
  };
  return listed.ok() && empty && std::ranges::all_of(subfolders, [&](const std::string& one) {
           return store.List(one, "", stop_at_first).ok() && empty;
         });
}

// Whether the backup has no readable `head`, and its newest bases and segments are all corrupt.
bool IsForged(const Repository& repository) {
  const auto are_corrupt = [&repository](const auto& listed) {
    constexpr int kObjectsRead = 64;
    return listed.ok() &&
           std::ranges::all_of(*listed | std::views::reverse | std::views::take(kObjectsRead),
                               [&](const auto& one) {
                                 return absl::IsDataLoss(repository.Authenticate(one.Name()));
                               });
  };
  const absl::StatusOr<Repository::HeadResult> found = repository.ReadHead();
  return found.ok() && !found->head && are_corrupt(repository.ListBases()) &&
         are_corrupt(repository.ListSegments(0));
}

}  // namespace

void DropForgedClusters(ObjectStore& store, const Keyring& keys, const Repository::Warn& warn,
                        std::vector<uint64_t>& ids, uint64_t wanted) {
  if (!warn || !keys.encrypts() || ids.size() == 1) return;
  std::vector<uint64_t> kept = ids;
  std::erase_if(kept, [&](uint64_t id) { return id != wanted && IsForged({&store, id, keys}); });
  if (kept.empty()) return;
  for (const uint64_t id : ids) {
    if (std::ranges::count(kept, id) > 0) continue;
    warn(fmt::format("ignoring {}: it is forged, renamed or corrupt", store.UrlOf(FolderOf(id))));
  }
  ids = std::move(kept);
}

absl::StatusOr<std::vector<uint64_t>> ListClusters(
    ObjectStore& store, const std::function<bool(uint64_t)>& skip_check) {
  std::vector<uint64_t> ids;
  RETURN_IF_ERROR(store.List("", "", [&ids](std::string_view name, uint64_t) {
    const std::optional<uint64_t> id = ParseNumber<uint64_t>(name.substr(0, name.size() - 1), 16);
    if (id && FolderOf(*id) == name) ids.push_back(*id);
    return true;
  }));
  std::erase_if(ids, [&](uint64_t id) {
    return !(skip_check && skip_check(id)) && IsEmptyBackup(store, FolderOf(id));
  });
  if (!ids.empty()) return ids;
  return NotFound("no backup found under {}; use the cluster's --backup-url", store.UrlOf(""));
}

std::string DescribeFork(const std::vector<uint64_t>& timelines) {
  return fmt::format("the backup has forked: {:x} are different histories of one cluster",
                     fmt::join(timelines, " and "));
}

Repository::Repository(ObjectStore* store, uint64_t cluster_id, Keyring keys, Warn warn)
    : store_(store),
      cluster_id_(cluster_id),
      folder_(FolderOf(cluster_id)),
      keys_(std::move(keys)),
      warn_(std::move(warn)) {}

absl::StatusOr<Repository> Repository::Find(ObjectStore* store, uint64_t cluster_id, Keyring keys,
                                            Warn warn, uint64_t default_id) {
  ASSIGN_OR_RETURN(std::vector<uint64_t> ids, ListClusters(*store));
  const uint64_t requested = cluster_id != 0 ? cluster_id : default_id;
  DropForgedClusters(*store, keys, warn, ids, requested);
  const uint64_t wanted = requested != 0 ? requested : ids.front();
  // If the wanted cluster's history has forked, each branch (timeline) has its own backup ID.
  std::vector<uint64_t> timelines = ids;
  std::erase_if(timelines, [wanted](uint64_t id) { return !IsSameCluster(id, wanted); });
  if (timelines.size() > 1 && warn) warn(DescribeFork(timelines));
  if (cluster_id == 0 && default_id != 0 && timelines.size() == 1) cluster_id = timelines.front();
  if (cluster_id == 0 && ids.size() == 1) cluster_id = ids.front();
  if (std::ranges::count(ids, cluster_id) > 0) {
    return Repository(store, cluster_id, std::move(keys), std::move(warn));
  }
  if (cluster_id != 0) {
    return NotFound("{} has no backup of cluster {:x}, only of {:x}", store->UrlOf(""), cluster_id,
                    fmt::join(ids, ", "));
  }
  // Do not default to the newest backup, because its cluster may be empty and created by accident.
  return FailedPrecondition(
      "{} has backups of several clusters: {:x}; compare them with \"kvctl backup list\", and "
      "select one with --cluster-id (kvd: --restore-cluster-id)",
      store->UrlOf(""), fmt::join(ids, ", "));
}

absl::Status Repository::Put(const std::string& name, ObjectStore::Source content) const {
  return store_->Put(folder_ + name, keys_.Seal(folder_ + name, std::move(content)));
}
absl::Status Repository::Put(const std::string& name, std::string content) const {
  return Put(name, SourceOf(std::move(content)));
}

absl::Status Repository::GetStored(const std::string& name, const ObjectStore::Sink& sink) const {
  const absl::Status status = store_->Get(folder_ + name, sink);
  if (kColdStorageTag.IsOn(status)) {
    return CorruptObject(UrlOf(name),
                         "is in cold storage; check the lifecycle rules of the bucket");
  }
  return absl::IsNotFound(status) ? CorruptObject(UrlOf(name), "is missing") : status;
}
absl::Status Repository::Get(const std::string& name, const ObjectStore::Sink& content) const {
  return keys_.Open(folder_ + name, UrlOf(name),
                    std::bind_front(&Repository::GetStored, this, name), content);
}

ObjectStore::Sink Repository::AppendTo(std::string& bytes, size_t bytes_max,
                                       const std::string& name) const {
  return [this, &bytes, bytes_max, name](std::string_view piece) {
    if (bytes.size() + piece.size() > bytes_max) return CorruptObject(UrlOf(name), "is too large");
    bytes += piece;
    return absl::OkStatus();
  };
}

// Writes `head` in plaintext, followed by a MAC. The MAC is made by encrypting an empty message
// with the plaintext as its associated data.
absl::Status Repository::WriteHead(const BackupHead& head) const {
  std::string bytes = EncodeRecord(
      {.kind = std::string(kHeadKind), .body = EncodeU64(cluster_id_) + head.Encode()});
  const ObjectStore::Source seal = keys_.Seal(folder_ + bytes, SourceOf(""));
  return store_->Put(folder_ + kHeadObject, [&]() -> absl::StatusOr<std::string> {
    if (bytes.empty()) return seal();
    return std::exchange(bytes, {});
  });
}

absl::StatusOr<Repository::HeadResult> Repository::ReadHead() const {
  std::string bytes;
  const absl::Status read = GetStored(kHeadObject, AppendTo(bytes, kHeadBytesMax, kHeadObject));
  if (absl::IsDataLoss(read)) return HeadResult{std::nullopt, read};
  RETURN_IF_ERROR(read);
  const std::string url = UrlOf(kHeadObject);
  const std::string plain =
      bytes.substr(0, bytes.size() < kRecordHeadBytes ? 0 : RecordBytes(bytes));
  const absl::StatusOr<Record> record = DecodeRecord(plain, kHeadKind, url);
  ByteReader body(record.ok() ? std::string_view(record->body) : "");
  const auto head = body.U64() == cluster_id_ ? BackupHead::Decode(body.rest()) : std::nullopt;
  if (!head) {
    return HeadResult{std::nullopt,
                      CorruptObject(url, "is corrupt, not a kvd object, or from a newer release")};
  }
  const absl::Status authentic = keys_.Open(
      folder_ + plain, url,
      [&](const ObjectStore::Sink& sink) { return sink(bytes.substr(plain.size())); },
      [](std::string_view) { return absl::OkStatus(); });
  return HeadResult{absl::IsDataLoss(authentic) ? std::nullopt : head, authentic};
}

absl::Status Repository::WriteSegment(const Segment& segment, std::string_view entries) const {
  std::string packed(ZSTD_compressBound(entries.size()), '\0');
  const size_t bytes = ZSTD_compress(packed.data(), packed.size(), entries.data(), entries.size(),
                                     kCompressionLevel);
  KV_CHECK(!ZSTD_isError(bytes), ZSTD_getErrorName(bytes));
  packed.resize(bytes);
  return Put(segment.Name(), std::move(packed));
}

absl::StatusOr<std::string> Repository::ReadSegment(const Segment& segment) const {
  const std::string name = segment.Name();
  std::string packed;
  RETURN_IF_ERROR(Get(name, AppendTo(packed, kSegmentBytesMax, name)));
  // On error, zstd returns a size above kSegmentBytesMax, which fails the check below.
  const uint64_t bytes = ZSTD_getFrameContentSize(packed.data(), packed.size());
  std::string entries(bytes <= kSegmentBytesMax ? bytes : 0, '\0');
  if (ZSTD_decompress(entries.data(), entries.size(), packed.data(), packed.size()) != bytes ||
      !AgreeWithName(entries, segment)) {
    return CorruptObject(UrlOf(name), "does not contain the log entries that its name indicates");
  }
  return entries;
}

absl::StatusOr<BaseManifest> Repository::ReadManifest(const Base& base) const {
  const std::string name = base.Name();
  std::string bytes;
  RETURN_IF_ERROR(Get(name, AppendTo(bytes, kManifestBytesMax, name)));
  std::optional<BaseManifest> manifest = BaseManifest::Decode(bytes);
  if (!manifest) return CorruptObject(UrlOf(name), "is not a valid manifest");
  return *std::move(manifest);
}

template <typename Object>
absl::StatusOr<std::vector<Object>> Repository::ListAs(const std::string& folder,
                                                       const std::string& after) const {
  std::vector<Object> objects;
  const auto add = [&](std::string_view name, [[maybe_unused]] uint64_t bytes) {
    if (std::optional<Object> object = Object::Parse(folder + std::string(name))) {
      if constexpr (std::is_same_v<Object, Segment>) object->stored_bytes = bytes;
      objects.push_back(*object);
    } else if (warn_ && !name.ends_with(".tmp")) {
      warn_(fmt::format("ignoring unrecognized object {} in {}", QuoteForLog(name), UrlOf(folder)));
    }
    return true;
  };
  RETURN_IF_ERROR(List(folder, after, add));
  return objects;
}

absl::StatusOr<std::vector<Base>> Repository::ListBases() const {
  ASSIGN_OR_RETURN(const std::vector<Base> listed, ListAs<Base>(kBasesFolder, ""));
  // A base whose serial jumps by more than this is ignored unless it passes authentication.
  // Otherwise one forged name with a huge serial could use up all the serial numbers.
  constexpr uint64_t kSerialStepMax = 10'000'000;
  std::vector<Base> bases;
  for (const Base& base : listed) {
    const bool skips = base.serial > (bases.empty() ? 0 : bases.back().serial) + kSerialStepMax;
    if (skips && keys_.encrypts()) {
      const absl::Status read = ReadManifest(base).status();
      if (IsUnreadable(read)) continue;
      RETURN_IF_ERROR(read);
    }
    bases.push_back(base);
  }
  return bases;
}
absl::StatusOr<std::vector<Segment>> Repository::ListSegments(Index ending_after) const {
  return ListAs<Segment>(kLogFolder, NumberName(ending_after + 1));
}
absl::StatusOr<std::vector<Verification>> Repository::ListVerifications() const {
  return ListAs<Verification>(kVerifiedFolder, "");
}

absl::StatusOr<Repository::Files> Repository::ListFiles() const {
  Files files;
  RETURN_IF_ERROR(List(kFilesFolder, "", [&files](std::string_view name, uint64_t bytes) {
    if (LeadingNumber(name)) files.emplace(name, bytes);
    return true;
  }));
  return files;
}

absl::Status Repository::CheckFiles(const BaseManifest& manifest, const Files& files) const {
  for (size_t i = 0; i < manifest.objects.size(); ++i) {
    const auto file = files.find(manifest.objects[i]);
    const uint64_t bytes = Keyring::SealedBytes(manifest.snapshot.files[i].bytes);
    if (file != files.end() && file->second == bytes) continue;
    return CorruptObject(UrlOf(kFilesFolder + manifest.objects[i]),
                         file == files.end()
                             ? "is missing"
                             : fmt::format("has {} bytes instead of {}", file->second, bytes));
  }
  return absl::OkStatus();
}

}  // namespace kv::backup
