#include "server/backup/timelines.h"

#include <algorithm>
#include <set>

#include "storage/archive/restorable_end.h"

namespace kv::backup {

absl::StatusOr<TimelineEnd> ReadTimelineEnd(const Parts& parts, const archive::Archive& archive) {
  TimelineEnd end;
  ASSIGN_OR_RETURN(end.found, archive.ReadHead());
  const archive::ArchiveHead head = end.found.head.value_or(archive::ArchiveHead());
  // If nothing is authentic, a copy with another key may use the folder. The head's claim is then
  // good enough to stay away.
  end.claim = {head.last.index, 0, head.digest, head.landmark};
  EntryClaim base;
  if (end.found.authentic.ok()) {
    end.last = head.last;
  } else if (const auto objects = archive::FindRestorableEnd(archive); objects.ok()) {
    end.last = objects->at;
    end.claim = {objects->at.index, objects->term, objects->digest};
    end.digest = objects->digest;
    base = objects->base;
  } else if (!archive::IsUnreadable(objects.status())) {
    return objects.status();
  }
  ASSIGN_OR_RETURN(const Lineage lineage, Lineage::Read(parts.machine.Latest()));
  if (base.index != 0 && lineage.Compare(end.claim) == Lineage::Match::kUnknown) end.claim = base;
  end.match = lineage.Compare(end.claim);
  return end;
}

absl::StatusOr<Timelines> ListTimelines(const Parts& parts, uint64_t current) {
  const uint64_t cluster = parts.replica.cluster_id();
  const auto ids = archive::ListClusters(*parts.options.store);
  if (!absl::IsNotFound(ids.status())) RETURN_IF_ERROR(ids.status());
  std::set<uint64_t> numbers;
  for (const uint64_t id : ids.value_or(std::vector<uint64_t>())) {
    if (IsSameCluster(id, cluster)) numbers.insert(TimelineNumber(cluster, id));
  }
  Timelines timelines;
  for (const uint64_t number : numbers) {
    ASSIGN_OR_RETURN(const auto archive, parts.OpenArchive(TimelineId(cluster, number)));
    ASSIGN_OR_RETURN(const TimelineEnd end, ReadTimelineEnd(parts, archive));
    if (end.last.index == 0) continue;
    current = std::max(current, timelines.all.emplace_back(number));
    if (end.match == Lineage::Match::kSame) timelines.own.push_back(number);
  }
  for (timelines.unused = current + 1; numbers.contains(timelines.unused);) ++timelines.unused;
  return timelines;
}

}  // namespace kv::backup
