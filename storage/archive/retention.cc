#include "storage/archive/retention.h"

#include <algorithm>
#include <ranges>
#include <utility>

#include "base/mark.h"
#include "base/status.h"

namespace kv::archive {
namespace {

// The serial of the oldest base that the retention needs. 0: it needs all.
//
// A long time without a base counts only in part, because a clock may have jumped or the cluster
// may have been down. Neither is a reason to delete its history.
absl::StatusOr<uint64_t> FindOldestNeeded(const Archive& archive, const std::vector<Base>& bases,
                                          const Archive::Files& files, absl::Duration retention,
                                          absl::Time now, absl::Duration watched) {
  absl::Duration age;
  absl::Time later = now;
  for (const Base& base : bases | std::views::reverse) {
    age += std::clamp(later - base.created, absl::ZeroDuration(),
                      2 * BaseInterval(retention) + std::exchange(watched, {}));
    later = std::min(later, base.created);
    if (age < retention) continue;
    const absl::StatusOr<BaseManifest> manifest = archive.ReadManifest(base);
    if (!IsUnreadable(manifest.status())) RETURN_IF_ERROR(manifest.status());
    if (manifest.ok() && archive.CheckFiles(*manifest, files).ok()) return base.serial;
  }
  return 0;
}

// Returns the newest verification of a base that still exists, and deletes the older ones.
absl::StatusOr<Verification> KeepNewest(const Archive& archive,
                                        const std::vector<Verification>& verifications,
                                        const std::vector<Base>& bases) {
  Verification newest;
  for (const Verification& verification : verifications | std::views::reverse) {
    if (newest.serial != 0) {
      RETURN_IF_ERROR(archive.Delete(verification.Name()));
    } else if (std::ranges::any_of(bases, std::bind_front(&Verification::IsOf, verification))) {
      newest = verification;
    }
  }
  return newest;
}

absl::Status DeleteSegments(const Archive& archive, Index through, const Verification& verified) {
  const auto visit = [&](std::string_view listed, uint64_t) -> absl::StatusOr<bool> {
    if (LeadingNumber(listed) > through) return false;
    const std::string name = kLogFolder + std::string(listed);
    const std::optional<Segment> segment = Segment::Parse(name);
    const bool expired =
        segment ? segment->to.index <= verified.base || segment->from.index >= verified.through
                : LeadingNumber(listed) && name.ends_with(".tmp");
    if (expired) RETURN_IF_ERROR(archive.Delete(name));
    return true;
  };
  return archive.List(kLogFolder, "", visit);
}

absl::Status DeleteFiles(const Archive& archive, Archive::Files files,
                         const std::vector<Base>& kept, uint64_t oldest_serial) {
  // A base that is being uploaded has no manifest yet. Its files have a higher serial.
  if (!MUTANT("backup.unfinished_base_deleted")) {
    files.erase(files.lower_bound(NumberName(oldest_serial)), files.end());
  }
  for (const Base& base : kept) {
    if (files.empty() || MUTANT("backup.shared_files_deleted")) break;
    const absl::StatusOr<BaseManifest> manifest = archive.ReadManifest(base);
    // An unreadable base may use any file. So no file is deleted until that base has expired.
    if (IsUnreadable(manifest.status())) return absl::OkStatus();
    RETURN_IF_ERROR(manifest.status());
    for (const std::string& object : manifest->objects) files.erase(object);
  }
  for (const auto& [name, bytes] : files) RETURN_IF_ERROR(archive.Delete(kFilesFolder + name));
  return absl::OkStatus();
}

}  // namespace

absl::Duration BaseInterval(absl::Duration retention) {
  return std::min(absl::Hours(24), retention / 4);
}

// Objects are written in the opposite order, so each list has what the one before refers to.
absl::StatusOr<Inventory> ListInventory(const Archive& archive) {
  Inventory inventory;
  ASSIGN_OR_RETURN(inventory.verifications, archive.ListVerifications());
  ASSIGN_OR_RETURN(inventory.bases, archive.ListBases());
  ASSIGN_OR_RETURN(inventory.files, archive.ListFiles());
  return inventory;
}

absl::Status DeleteExpired(const Archive& archive, const Inventory& inventory,
                           absl::Duration retention, absl::Time now, absl::Duration watched) {
  const auto& [verifications, bases, files] = inventory;
  ASSIGN_OR_RETURN(Verification verified, KeepNewest(archive, verifications, bases));
  if (MUTANT("backup.verified_chain_deleted")) verified = {};
  ASSIGN_OR_RETURN(const uint64_t oldest,
                   FindOldestNeeded(archive, bases, files, retention, now, watched));
  if (oldest == 0) return absl::OkStatus();
  std::vector<Base> kept;
  Index first_needed = UINT64_MAX;
  // The manifests go first, so that each listed base stays complete.
  for (const Base& base : bases) {
    if (base.serial >= oldest) first_needed = std::min(first_needed, base.at.index);
    if (base.serial >= oldest || verified.IsOf(base)) {
      kept.push_back(base);
    } else {
      MARK("backup.base_expires");
      RETURN_IF_ERROR(archive.Delete(base.Name()));
    }
  }
  RETURN_IF_ERROR(DeleteSegments(archive, first_needed, verified));
  return DeleteFiles(archive, files, kept, oldest);
}

}  // namespace kv::archive
