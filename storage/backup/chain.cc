#include "storage/backup/chain.h"

#include <algorithm>
#include <utility>

namespace kv::backup {
namespace {

// Appends the segments that continue `chain` without a gap, skipping any that it already covers.
void Extend(Chain& chain, const std::vector<Segment>& segments) {
  for (const Segment& segment : segments) {
    if (segment.to.index <= chain.end.index) continue;
    if (segment.from.index > chain.end.index) continue;
    chain.segments.push_back(segment);
    chain.end = segment.to;
  }
}

}  // namespace

std::vector<Chain> FindChains(std::vector<Base> bases, const std::vector<Segment>& segments,
                              const Point& head) {
  std::ranges::sort(bases, {},
                    [](const Base& base) { return std::pair(base.at.index, base.serial); });
  std::vector<Chain> chains;
  for (const Base& base : bases) {
    if (chains.empty() || base.at.index > chains.back().end.index) {
      chains.push_back({.bases = {}, .segments = {}, .begin = base.at, .end = base.at});
      Extend(chains.back(), segments);
    }
    Chain& chain = chains.back();
    chain.bases.push_back(base);
    if (chain.end.index == head.index) chain.end.time = std::max(chain.end.time, head.time);
  }
  return chains;
}

absl::Time LastVerified(const Chain& chain, const std::vector<Verification>& verifications) {
  absl::Time time = absl::UnixEpoch();
  for (const Verification& one : verifications) {
    if (one.base >= chain.begin.index && one.through <= chain.end.index) time = one.time;
  }
  return time;
}

}  // namespace kv::backup
