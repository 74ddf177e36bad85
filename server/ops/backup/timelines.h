// Finds the backup timeline that matches this member's log (README.md, "Timelines"). All functions
// block.
#pragma once

#include <cstdint>
#include <vector>

#include "server/ops/backup/options.h"

namespace kv::backup {

// The end of a timeline, according to the `head` object. If `head` can't be authenticated, the end
// is derived from the other objects.
struct TimelineEnd {
  Repository::HeadResult found;
  Point last = {};      // The index is 0 if nothing is authentic.
  uint64_t digest = 0;  // The digest at `last`. It is set only if `last` comes from a segment.
  bool locked = false;  // Later objects need a key that this member lacks.
  EntryClaim claim = {};
  Lineage::Match match = Lineage::Match::kUnknown;
};
absl::StatusOr<TimelineEnd> ReadTimelineEnd(const Parts& parts, const Repository& repository);

// The timelines of this cluster, by their numbers.
struct Timelines {
  std::vector<uint64_t> all;  // The timelines with an authentic object. All three lists are sorted.
  std::vector<uint64_t> own;  // The timelines whose last entry matches this member's log.
  std::vector<uint64_t> locked;  // The timelines whose objects all need an unknown key.
  uint64_t unused = 0;  // A free number above the current timeline and every number in `all`.
};
absl::StatusOr<Timelines> ListTimelines(const Parts& parts, uint64_t current);

}  // namespace kv::backup
