// Finds out from the names of the objects which states an archive can restore. Pure functions.
#pragma once

#include <vector>

#include "storage/backup/format.h"

namespace kv::backup {

// A base and the segments that continue it without a gap. It can restore the state after each entry
// from `begin` through `end`.
struct Chain {
  std::vector<Base> bases;        // By index. The later ones only shorten a restore.
  std::vector<Segment> segments;  // Each ends later than the one before.
  Point begin;
  Point end;
};

// The chains, oldest first. `segments` are ordered by their end. If a chain ends at `head`, the
// last point of BackupHead, it is known to be complete until that time.
std::vector<Chain> FindChains(std::vector<Base> bases, const std::vector<Segment>& segments,
                              const Point& head);

// The time of the newest verification that lies within the chain, or 1970 if there is none.
absl::Time LastVerified(const Chain& chain, const std::vector<Verification>& verifications);

}  // namespace kv::backup
