// Finds the timeline of the backup that has this member's history (README.md, "Timelines").
// The functions block.
#pragma once

#include <cstdint>
#include <vector>

#include "server/backup/options.h"

namespace kv::backup {

// Where a timeline ends: at its head if that is authentic, otherwise at its last authentic object.
struct TimelineEnd {
  Repository::FoundHead found;
  Point last = {};      // The index is 0 if nothing is authentic.
  uint64_t digest = 0;  // It is known only if the last object is a segment.
  bool locked = false;  // Later objects need a key that this member lacks.
  EntryClaim claim = {};
  Lineage::Match match = Lineage::Match::kUnknown;
};
absl::StatusOr<TimelineEnd> ReadTimelineEnd(const Parts& parts, const Repository& repository);

// The timelines of this cluster, by their numbers.
struct Timelines {
  std::vector<uint64_t> all;     // These have an authentic object. The lists are sorted.
  std::vector<uint64_t> own;     // These end in this member's history.
  std::vector<uint64_t> locked;  // These have only objects with an unknown key.
  uint64_t unused = 0;           // It is higher than all of them, and than `current`.
};
absl::StatusOr<Timelines> ListTimelines(const Parts& parts, uint64_t current);

}  // namespace kv::backup
