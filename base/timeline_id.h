// The IDs of a cluster's backup timelines.
#pragma once

#include <cstdint>

namespace kv {

// Each history of a cluster has its own backup, a timeline. Timeline 0 has the id of the cluster.
// The ids of later timelines differ from it in the first four hexadecimal digits.
inline uint64_t TimelineId(uint64_t cluster_id, uint64_t number) {
  return cluster_id ^ (number << 48);
}
inline uint64_t TimelineNumber(uint64_t cluster_id, uint64_t id) { return (cluster_id ^ id) >> 48; }
inline bool IsSameCluster(uint64_t id, uint64_t other_id) { return (id ^ other_id) << 16 == 0; }

}  // namespace kv
