#include "storage/backup/inventory.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "storage/disk/files.h"

namespace kv::backup {
namespace {

constexpr size_t kDamagedNamesMax = 16;  // Limits BackupHead::damaged, to keep `head` small.
constexpr uint64_t kScrubBytes = uint64_t{32} << 20;
constexpr uint64_t kScrubSegments = 128;

struct Inspector {
  // Maps the status of an object read to usable or unusable. Retryable errors are passed on.
  absl::StatusOr<bool> IsUsable(const absl::Status& read) {
    if (read.ok() || (options.without_key && NeedsOtherKey(read))) return true;
    if (!IsUnreadable(read)) return read;
    if (found.damage.size() < kDamagedNamesMax) found.damage.emplace_back(Message(read));
    return false;
  }
  bool IsKnownDamaged(const std::string& name) const {
    return std::ranges::count(options.head.damaged, name) > 0;
  }
  absl::Status CheckNotDamaged(const std::string& name) {
    if (!IsKnownDamaged(name)) return absl::OkStatus();
    if (std::ranges::count(found.damaged, name) == 0) found.damaged.push_back(name);
    return DamagedObject(repository.UrlOf(name), "has failed a verification");
  }
  bool WasPutBack(const std::string& name, const ManifestEntry& file) const {
    if (!IsKnownDamaged(name) || std::ranges::count(found.damaged, name) > 0) return false;
    uint32_t crc32c = 0;
    const auto add = [&crc32c](std::string_view piece) {
      crc32c = Crc32c(piece, crc32c);
      return absl::OkStatus();
    };
    return repository.Get(name, add).ok() && crc32c == file.crc32c;
  }

  absl::Status CheckBase(const Base& base) {
    RETURN_IF_ERROR(CheckNotDamaged(base.Name()));
    ASSIGN_OR_RETURN(BaseManifest manifest, repository.ReadManifest(base));
    options.visit({base.at.index, manifest.snapshot.position.term, 0, manifest.landmark});
    RETURN_IF_ERROR(repository.CheckFiles(manifest, found.files));
    for (size_t i = 0; i < manifest.objects.size(); ++i) {
      const std::string name = kFilesFolder + manifest.objects[i];
      if (!WasPutBack(name, manifest.snapshot.files[i])) RETURN_IF_ERROR(CheckNotDamaged(name));
    }
    found.newest = std::move(manifest);
    return absl::OkStatus();
  }

  absl::Status CheckSegment(const Segment& segment) {
    if (options.without_key) RETURN_IF_ERROR(CheckNotDamaged(segment.Name()));
    ASSIGN_OR_RETURN(const std::string bytes, repository.ReadSegment(segment));
    std::string_view rest = bytes;
    while (const auto entry = TakeEntry(rest))
      options.visit({entry->at.index, entry->term, entry->digest});
    return absl::OkStatus();
  }

  // Collects the usable segments, walking backwards from BackupHead::last. A segment is trusted
  // without being read only if it adjoins one that is already trusted.
  absl::Status AddSegments(Index after) {
    ASSIGN_OR_RETURN(const std::vector<Segment> listed, repository.ListSegments(after));
    uint64_t scrubbed = 0;
    Index next = options.head.last.index;
    for (size_t i = listed.size(); i-- > 0;) {
      const Segment& one = listed[i];
      const bool looks_sound = one.to.index == next && next != options.head.gap_through &&
                               one.from.index == (i > 0 ? listed[i - 1].to.index : after) &&
                               one.stored_bytes > Keyring::SealedBytes(0);
      const bool scrubs = one.to.index <= options.scrub_from && scrubbed < kScrubBytes;
      if (scrubs) {
        scrubbed += std::max(one.stored_bytes, kScrubBytes / kScrubSegments);
        found.scrub_next = i > 0 ? one.to.index - 1 : UINT64_MAX;
      }
      if (!looks_sound || scrubs || IsKnownDamaged(one.Name())) {
        ASSIGN_OR_RETURN(const bool usable, IsUsable(CheckSegment(one)));
        if (!usable && looks_sound) found.damaged.push_back(one.Name());
        if (!usable) continue;
      }
      found.segments.push_back(one);
      next = one.from.index;
    }
    std::ranges::reverse(found.segments);
    return absl::OkStatus();
  }

  // Lists verifications, bases and files in reverse upload order, so that no reference dangles.
  absl::StatusOr<Inventory> Run() && {
    ASSIGN_OR_RETURN(const auto verifications, repository.ListVerifications());
    ASSIGN_OR_RETURN(found.listed_bases, repository.ListBases());
    ASSIGN_OR_RETURN(found.files, repository.ListFiles());
    Index oldest = UINT64_MAX;
    for (const Base& base : found.listed_bases) {
      ASSIGN_OR_RETURN(const bool usable, IsUsable(CheckBase(base)));
      if (usable) oldest = std::min(oldest, found.bases.emplace_back(base).at.index);
    }
    std::ranges::reverse(found.damaged);  // Newest first, because the list is truncated below.
    for (const Verification& one : verifications) {
      if (std::ranges::none_of(found.bases, std::bind_front(&Verification::IsOf, one))) continue;
      ASSIGN_OR_RETURN(const bool usable, IsUsable(repository.Authenticate(one.Name())));
      if (usable) found.verifications.push_back(one);
    }
    if (!found.bases.empty()) RETURN_IF_ERROR(AddSegments(oldest));
    found.damaged.resize(std::min(found.damaged.size(), kDamagedNamesMax));
    return std::move(found);
  }

  const Repository& repository;
  const InventoryOptions& options;
  Inventory found = {};
};

}  // namespace

absl::StatusOr<Inventory> TakeInventory(const Repository& repository,
                                        const InventoryOptions& options) {
  return Inspector{repository, options}.Run();
}

}  // namespace kv::backup
