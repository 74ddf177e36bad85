#include "server/ops/backup/timelines.h"

#include <algorithm>
#include <ranges>
#include <set>
#include <string>
#include <utility>

#include "storage/backup/restorable_end.h"

namespace kv::backup {
namespace {

// Finds the newest object beyond `end.last` that is encrypted with an unknown key. Returns its last
// log index, or 0 if there is none or a newer object is authentic.
absl::StatusOr<Index> FindLockedEntry(const Repository& repository, const TimelineEnd& end) {
  ASSIGN_OR_RETURN(const auto segments, repository.ListSegments(end.last.index));
  ASSIGN_OR_RETURN(const auto bases, repository.ListBases());
  std::set<std::pair<Index, std::string>> later;
  for (const Segment& one : segments) {
    if (one.stored_bytes > Keyring::SealedBytes(0)) later.emplace(one.to.index, one.Name());
  }
  for (const Base& one : bases) {
    if (end.found.head && one.at.index > end.last.index) later.emplace(one.at.index, one.Name());
  }
  for (const auto& [index, name] : later | std::views::reverse) {
    absl::Status read = repository.Authenticate(name);
    if (NeedsOtherKey(read)) return index;
    if (read.ok()) break;
    if (!absl::IsDataLoss(read)) return read;
  }
  return Index{0};
}

}  // namespace

absl::StatusOr<TimelineEnd> ReadTimelineEnd(const Parts& parts, const Repository& repository) {
  TimelineEnd end;
  ASSIGN_OR_RETURN(end.found, repository.ReadHead());
  const BackupHead head = end.found.head.value_or(BackupHead());
  // Start with the last entry according to the `head` object, even if that is not authenticated. It
  // may come from a copy of the cluster that uses another key, in which case this member must stay
  // off this timeline (branch of the backup).
  const EntryClaim head_claim{head.last.index, 0, head.digest, head.landmark};
  end.claim = head_claim;
  EntryClaim base;
  if (end.found.authentic.ok()) {
    end.last = head.last;
  } else if (const auto objects = FindRestorableEnd(repository); objects.ok()) {
    end.last = objects->at;
    end.claim = {objects->at.index, objects->term, objects->digest};
    end.digest = objects->digest;
    base = objects->base;
  } else if (!IsUnreadable(objects.status())) {
    return objects.status();
  }
  ASSIGN_OR_RETURN(const Lineage lineage, Lineage::Read(parts.kv_store.Latest()));
  // If the local history can't confirm or refute the last entry, compare the newest base instead.
  if (base.index != 0 && lineage.Compare(end.claim) == Lineage::Match::kUnknown) end.claim = base;
  if (!end.found.authentic.ok()) {
    ASSIGN_OR_RETURN(const Index locked, FindLockedEntry(repository, end));
    end.locked = locked != 0;
    // Unless a fork is already proven, compare what little is known about the unreadable objects.
    if (end.locked && lineage.Compare(end.claim) != Lineage::Match::kDiverged) {
      end.claim = end.found.head ? head_claim : EntryClaim{.index = locked};
    }
  }
  end.match = lineage.Compare(end.claim);
  return end;
}

absl::StatusOr<Timelines> ListTimelines(const Parts& parts, uint64_t current) {
  const uint64_t cluster = parts.replica.cluster_id();
  // Include empty folders, so that a new timeline doesn't reuse the ID of a deleted one.
  const auto ids = ListClusters(*parts.options.store, [](uint64_t) { return true; });
  if (!absl::IsNotFound(ids.status())) RETURN_IF_ERROR(ids.status());
  std::set<uint64_t> numbers;
  for (const uint64_t id : ids.value_or(std::vector<uint64_t>())) {
    if (IsSameCluster(id, cluster)) numbers.insert(TimelineNumber(cluster, id));
  }
  Timelines timelines;
  for (const uint64_t number : numbers) {
    ASSIGN_OR_RETURN(const auto repository, parts.OpenRepository(TimelineId(cluster, number)));
    ASSIGN_OR_RETURN(const TimelineEnd end, ReadTimelineEnd(parts, repository));
    if (end.last.index == 0 && end.locked) timelines.locked.push_back(number);
    if (end.last.index == 0) continue;
    timelines.all.push_back(number);
    current = std::max(current, number);
    if (end.match == Lineage::Match::kSame) timelines.own.push_back(number);
  }
  timelines.unused = current + 1;
  while (numbers.contains(timelines.unused)) ++timelines.unused;
  return timelines;
}

}  // namespace kv::backup
