// Works out from the object names alone which states a backup can restore. Pure functions.
#pragma once

#include <vector>

#include "storage/backup/format.h"

namespace kv::backup {

// A base and the segments that continue it without a gap. It can restore the state after each entry
// from `begin` through `end`.
struct Chain {
  std::vector<Base> bases;  // Sorted by index. A restore from a later base replays fewer entries.
  std::vector<Segment> segments;  // Each segment ends later than the previous one.
  Point begin;
  Point end;
};

// Returns the chains, oldest first. `segments` must be sorted by their end. `head` is
// BackupHead::last. A chain that ends at head.index is valid until head.time, which keeps advancing
// while the cluster is idle.
std::vector<Chain> FindChains(std::vector<Base> bases, const std::vector<Segment>& segments,
                              const Point& head);

// The time of the newest verification that lies within the chain, or 1970 if there is none.
absl::Time LastVerified(const Chain& chain, const std::vector<Verification>& verifications);

}  // namespace kv::backup
