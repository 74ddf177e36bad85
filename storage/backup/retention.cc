#include "storage/backup/retention.h"

#include <algorithm>
#include <ranges>

#include "base/coverage.h"
#include "base/status.h"

namespace kv::backup {
namespace {

// Returns the serial of the newest base that is at least `retention` old, or 0 if there is none. A
// base's age is the sum of the gaps from each base to the next, and from the newest one to `now`.
// Each gap is capped at twice BaseInterval, so that a clock jump or a long outage can't expire the
// whole backup. The cap on the last gap grows by `watched`, the time that is known to have passed.
uint64_t FindOldestNeeded(const std::vector<Base>& bases, absl::Duration retention, absl::Time now,
                          absl::Duration watched) {
  absl::Duration age;
  absl::Time later = now;
  for (const Base& base : bases | std::views::reverse) {
    const absl::Duration gap_max = 2 * BaseInterval(retention) + watched;
    age += std::clamp(later - base.created, absl::ZeroDuration(), gap_max);
    watched = absl::ZeroDuration();  // It applies only to the newest base.
    later = std::min(later, base.created);
    if (age >= retention) return base.serial;
  }
  return 0;
}

// Deletes the log segments that end at or before `through`, except those that overlap the entries
// in `verified`. Also deletes the temporary files of unfinished uploads in that range.
absl::Status DeleteSegments(const Repository& repository, Index through,
                            const Verification& verified) {
  const auto visit = [&](std::string_view listed, uint64_t) -> absl::StatusOr<bool> {
    if (LeadingNumber(listed) > through) return false;
    const std::string name = kLogFolder + std::string(listed);
    const std::optional<Segment> segment = Segment::Parse(name);
    const bool expired =
        segment ? segment->to.index <= verified.base || segment->from.index >= verified.through
                : LeadingNumber(listed) && name.ends_with(".tmp");
    if (expired) RETURN_IF_ERROR(repository.Delete(name));
    return true;
  };
  return repository.List(kLogFolder, "", visit);
}

// Deletes the RocksDB files that no base in `kept` refers to.
absl::Status DeleteFiles(const Repository& repository, Repository::Files files,
                         const std::vector<Base>& kept, uint64_t oldest_serial) {
  // Keep the files whose serial is `oldest_serial` or higher, because they may belong to an upload
  // that has no manifest yet.
  files.erase(files.lower_bound(NumberName(oldest_serial)), files.end());
  for (const Base& base : kept) {
    if (files.empty()) break;
    const absl::StatusOr<BaseManifest> manifest = repository.ReadManifest(base);
    // An unreadable base may reference any file, so delete nothing until that base has expired.
    if (IsUnreadable(manifest.status())) return absl::OkStatus();
    RETURN_IF_ERROR(manifest.status());
    for (const std::string& object : manifest->objects) files.erase(object);
  }
  for (const auto& [name, bytes] : files) RETURN_IF_ERROR(repository.Delete(kFilesFolder + name));
  return absl::OkStatus();
}

}  // namespace

absl::Duration BaseInterval(absl::Duration retention) {
  return std::min(absl::Hours(24), retention / 4);
}

absl::Status DeleteExpired(const Repository& repository, const Inventory& inventory,
                           absl::Duration retention, absl::Time now, absl::Duration watched,
                           bool verifies) {
  Verification verified;  // The base and entries to keep regardless of their age.
  if (verifies && !inventory.bases.empty()) {
    verified = {.serial = inventory.bases.front().serial, .base = inventory.bases.front().at.index};
  }
  // Only the newest verification matters, so delete the records of the others.
  for (const Verification& one : inventory.verifications) {
    if (&one != &inventory.verifications.back()) RETURN_IF_ERROR(repository.Delete(one.Name()));
    verified = one;
  }
  if (verifies) verified.through = UINT64_MAX;
  const uint64_t oldest = FindOldestNeeded(inventory.bases, retention, now, watched);
  if (oldest == 0) return absl::OkStatus();
  std::vector<Base> kept;
  Index first_needed = UINT64_MAX;
  // Delete each base's manifest before its files, so that no listed base has missing files.
  for (const Base& base : inventory.listed_bases) {
    if (base.serial >= oldest) first_needed = std::min(first_needed, base.at.index);
    if (base.serial >= oldest || verified.IsOf(base)) {
      kept.push_back(base);
    } else {
      COVER("backup.base_expires");
      RETURN_IF_ERROR(repository.Delete(base.Name()));
    }
  }
  RETURN_IF_ERROR(DeleteSegments(repository, first_needed, verified));
  return DeleteFiles(repository, inventory.files, kept, oldest);
}

}  // namespace kv::backup
