// Finds the backup timeline that matches this member's log. A timeline is one branch of a cluster's
// backup; a new one begins when the log forks, for example because a disk was cloned (README.md,
// "Timelines"). All functions block.
#pragma once

#include <cstdint>
#include <vector>

#include "server/ops/backup/options.h"

namespace kv::backup {

// The end of a timeline, according to the `head` object. If `head` can't be authenticated, the end
// is derived from the other objects.
struct TimelineEnd {
  Repository::HeadResult found;
  Point last = {};        // The last entry. Its index is 0 if no object could be authenticated.
  uint64_t digest = 0;    // The digest at `last`. It is set only if `last` comes from a segment.
  bool locked = false;    // Later objects need a key that this member lacks.
  EntryClaim claim = {};  // The entry that was compared with this member's log to get `match`.
  Lineage::Match match = Lineage::Match::kUnknown;
};
absl::StatusOr<TimelineEnd> ReadTimelineEnd(const Parts& parts, const Repository& repository);

// The numbers of this cluster's timelines. All three lists are sorted.
struct Timelines {
  std::vector<uint64_t> all;     // The timelines with an authentic object.
  std::vector<uint64_t> own;     // The timelines whose last entry matches this member's log.
  std::vector<uint64_t> locked;  // The timelines whose objects all need an unknown key.
  uint64_t unused = 0;  // A free number above the current timeline and every number in `all`.
};
absl::StatusOr<Timelines> ListTimelines(const Parts& parts, uint64_t current);

}  // namespace kv::backup
