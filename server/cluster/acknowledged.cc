#include "server/cluster/acknowledged.h"

#include <algorithm>

namespace kv::cluster {

std::optional<Acknowledged> NewAcknowledged(const AcknowledgedFacts& facts) {
  Acknowledged now;
  bool changed = false;
  for (const MemberId id : facts.members.All()) {
    const auto recorded = facts.recorded.find(id);
    now[id] = recorded == facts.recorded.end() ? 0 : recorded->second;
  }
  if (now.size() < 2) return std::nullopt;
  const auto reached = [&](MemberId id, Index index) {
    const auto at = now.find(id);
    if (at == now.end()) return;
    index = std::min(index, facts.commit);
    changed |= index > at->second + 1;
    at->second = std::max(at->second, index);
  };
  reached(facts.self, facts.stable);
  for (const raft::FollowerStatus& follower : facts.followers) {
    reached(follower.id, follower.match);
  }
  if (!changed) return std::nullopt;
  return now;
}

}  // namespace kv::cluster
