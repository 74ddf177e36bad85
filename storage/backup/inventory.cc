#include "storage/backup/inventory.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "storage/disk/files.h"

namespace kv::backup {
namespace {

constexpr size_t kCorruptNamesMax = 16;  // Limits BackupHead::corrupt, to keep `head` small.
constexpr uint64_t kScrubBytes = uint64_t{32} << 20;
constexpr uint64_t kScrubSegments = 128;

struct Inspector {
  // Given the status of reading an object, returns whether the object is usable. A transient error
  // proves nothing about the object, so it is returned as an error.
  absl::StatusOr<bool> IsUsable(const absl::Status& read) {
    if (read.ok() || (options.without_key && NeedsOtherKey(read))) return true;
    if (!IsUnreadable(read)) return read;
    if (result.corruption.size() < kCorruptNamesMax) result.corruption.emplace_back(Message(read));
    return false;
  }
  bool IsKnownCorrupt(const std::string& name) const {
    return std::ranges::count(options.head.corrupt, name) > 0;
  }
  absl::Status CheckNotCorrupt(const std::string& name) {
    if (!IsKnownCorrupt(name)) return absl::OkStatus();
    if (std::ranges::count(result.corrupt, name) == 0) result.corrupt.push_back(name);
    return CorruptObject(repository.UrlOf(name), "failed verification");
  }
  // Whether a file that `head` lists as corrupt now reads back correctly. Doesn't reread a file
  // that this inventory has already found to be corrupt.
  bool WasRepaired(const std::string& name, const ManifestEntry& file) const {
    if (!IsKnownCorrupt(name) || std::ranges::count(result.corrupt, name) > 0) return false;
    uint32_t crc32c = 0;
    const auto add = [&crc32c](std::string_view piece) {
      crc32c = Crc32c(piece, crc32c);
      return absl::OkStatus();
    };
    return repository.Get(name, add).ok() && crc32c == file.crc32c;
  }

  absl::Status CheckBase(const Base& base) {
    RETURN_IF_ERROR(CheckNotCorrupt(base.Name()));
    ASSIGN_OR_RETURN(BaseManifest manifest, repository.ReadManifest(base));
    options.visit({.index = base.at.index,
                   .term = manifest.snapshot.position.term,
                   .landmark = manifest.landmark});
    RETURN_IF_ERROR(repository.CheckFiles(manifest, result.files));
    for (size_t i = 0; i < manifest.objects.size(); ++i) {
      const std::string name = kFilesFolder + manifest.objects[i];
      if (!WasRepaired(name, manifest.snapshot.files[i])) RETURN_IF_ERROR(CheckNotCorrupt(name));
    }
    result.newest = std::move(manifest);
    return absl::OkStatus();
  }

  absl::Status CheckSegment(const Segment& segment) {
    // Without the key, the segment can't be rechecked, so rely on the corrupt list in `head`.
    if (options.without_key) RETURN_IF_ERROR(CheckNotCorrupt(segment.Name()));
    ASSIGN_OR_RETURN(const std::string bytes, repository.ReadSegment(segment));
    std::string_view rest = bytes;
    while (const auto entry = TakeEntry(rest)) {
      options.visit({.index = entry->at.index, .term = entry->term, .digest = entry->digest});
    }
    return absl::OkStatus();
  }

  // Collects the usable segments, walking backwards from BackupHead::last. A segment is trusted
  // without being read only if it adjoins one that is already trusted.
  absl::Status AddSegments(Index after) {
    ASSIGN_OR_RETURN(const std::vector<Segment> listed, repository.ListSegments(after));
    uint64_t scrubbed_bytes = 0;
    Index trusted_from = options.head.last.index;
    for (size_t i = listed.size(); i-- > 0;) {
      const Segment& segment = listed[i];
      // A segment looks intact if it fits exactly between its neighbors and is not empty. One that
      // ends where the uploader recorded a gap is suspect, because those entries should be missing.
      const bool looks_intact = segment.to.index == trusted_from &&
                                trusted_from != options.head.gap_through &&
                                segment.from.index == (i > 0 ? listed[i - 1].to.index : after) &&
                                segment.stored_bytes > Keyring::SealedBytes(0);
      // Scrubbing reads a limited number of segments in each inventory, even if they look intact.
      const bool scrubs = segment.to.index <= options.scrub_from && scrubbed_bytes < kScrubBytes;
      if (scrubs) {
        scrubbed_bytes += std::max(segment.stored_bytes, kScrubBytes / kScrubSegments);
        result.scrub_next = i > 0 ? segment.to.index - 1 : UINT64_MAX;
      }
      if (!looks_intact || scrubs || IsKnownCorrupt(segment.Name())) {
        ASSIGN_OR_RETURN(const bool usable, IsUsable(CheckSegment(segment)));
        if (!usable && looks_intact) result.corrupt.push_back(segment.Name());
        if (!usable) continue;
      }
      result.segments.push_back(segment);
      trusted_from = segment.from.index;
    }
    std::ranges::reverse(result.segments);
    return absl::OkStatus();
  }

  // Lists verifications, then bases, then files. That is the reverse of the upload order, so
  // everything that a listed object refers to is listed too.
  absl::StatusOr<Inventory> Run() && {
    ASSIGN_OR_RETURN(const auto verifications, repository.ListVerifications());
    ASSIGN_OR_RETURN(result.listed_bases, repository.ListBases());
    ASSIGN_OR_RETURN(result.files, repository.ListFiles());
    Index oldest = UINT64_MAX;
    for (const Base& base : result.listed_bases) {
      ASSIGN_OR_RETURN(const bool usable, IsUsable(CheckBase(base)));
      if (!usable) continue;
      result.bases.push_back(base);
      oldest = std::min(oldest, base.at.index);
    }
    std::ranges::reverse(result.corrupt);  // Newest first, because the list is truncated below.
    for (const Verification& one : verifications) {
      if (std::ranges::none_of(result.bases, std::bind_front(&Verification::IsOf, one))) continue;
      ASSIGN_OR_RETURN(const bool usable, IsUsable(repository.Authenticate(one.Name())));
      if (usable) result.verifications.push_back(one);
    }
    if (!result.bases.empty()) RETURN_IF_ERROR(AddSegments(oldest));
    result.corrupt.resize(std::min(result.corrupt.size(), kCorruptNamesMax));
    return std::move(result);
  }

  const Repository& repository;
  const InventoryOptions& options;
  Inventory result = {};
};

}  // namespace

absl::StatusOr<Inventory> TakeInventory(const Repository& repository,
                                        const InventoryOptions& options) {
  return Inspector{repository, options}.Run();
}

}  // namespace kv::backup
