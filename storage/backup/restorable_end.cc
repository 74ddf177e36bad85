#include "storage/backup/restorable_end.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "base/status.h"
#include "storage/backup/chain.h"

namespace kv::backup {
namespace {

// Returns how far a restore gets from `base` (a full snapshot) by replaying the log segments after
// it. `corrupt` names the objects that have failed a verification.
absl::StatusOr<RestorableEnd> FindEndAfter(const Repository& repository, const Base& base,
                                           const Repository::Files& files,
                                           const std::vector<std::string>& corrupt) {
  if (std::ranges::count(corrupt, base.Name()) > 0) {
    return CorruptObject(repository.UrlOf(base.Name()), "failed verification");
  }
  ASSIGN_OR_RETURN(const BaseManifest manifest, repository.ReadManifest(base));
  RETURN_IF_ERROR(repository.CheckFiles(manifest, files));
  ASSIGN_OR_RETURN(std::vector<Segment> segments, repository.ListSegments(base.at.index));
  RestorableEnd end{
      .at = base.at, .term = manifest.snapshot.position.term, .ancestors = manifest.ancestors};
  end.base = {.index = base.at.index, .term = end.term, .landmark = manifest.landmark};
  // Ignore the segments that are known to be corrupt or too small to have any content.
  std::erase_if(segments, [&corrupt](const Segment& one) {
    return one.stored_bytes <= Keyring::SealedBytes(0) ||
           std::ranges::count(corrupt, one.Name()) > 0;
  });
  // Read the last segment of the chain. If it is unreadable, build the chain again without it.
  while (true) {
    const Chain chain = FindChains({base}, segments, Point()).front();
    if (chain.segments.empty()) return end;
    const Segment& last = chain.segments.back();
    const absl::StatusOr<std::string> bytes = repository.ReadSegment(last);
    if (IsUnreadable(bytes.status())) {
      segments.erase(std::ranges::find(segments, last.Name(), &Segment::Name));
      continue;
    }
    RETURN_IF_ERROR(bytes.status());
    std::string_view rest = *bytes;
    while (const auto entry = TakeEntry(rest)) {
      end.at = entry->at;
      end.term = entry->term;
      end.digest = entry->digest;
    }
    return end;
  }
}

}  // namespace

absl::StatusOr<RestorableEnd> FindRestorableEnd(const Repository& repository) {
  // Read the `head` object, which records the last upload, before listing anything. Otherwise it
  // could refer to objects that were uploaded after the listing.
  ASSIGN_OR_RETURN(const Repository::HeadResult found, repository.ReadHead());
  ASSIGN_OR_RETURN(std::vector<Base> bases, repository.ListBases());
  ASSIGN_OR_RETURN(const Repository::Files files, repository.ListFiles());
  // Use the newest base that is readable.
  std::ranges::sort(bases, std::greater(),
                    [](const Base& base) { return std::pair(base.at.index, base.serial); });
  absl::StatusOr<RestorableEnd> end = CorruptObject(repository.UrlOf(kBasesFolder), "has no base");
  for (const Base& base : bases) {
    end = FindEndAfter(repository, base, files,
                       found.authentic.ok() ? found.head->corrupt : std::vector<std::string>());
    if (!IsUnreadable(end.status())) break;
  }
  if (end.ok()) {
    end->head = found.authentic;
    end->complete = found.head && found.authentic.ok() && found.head->last.index <= end->at.index;
  }
  return end;
}

}  // namespace kv::backup
