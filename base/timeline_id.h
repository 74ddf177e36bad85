// The IDs of a cluster's backup timelines.
#pragma once

#include <cstdint>

namespace kv {

// A timeline is one line of a cluster's history, and has its own backup. The ID of timeline 0 is
// the cluster ID, and the IDs of later timelines differ from it in the first four hexadecimal
// digits.
inline uint64_t TimelineId(uint64_t cluster_id, uint64_t number) {
  return cluster_id ^ (number << 48);
}
inline uint64_t TimelineNumber(uint64_t cluster_id, uint64_t id) { return (cluster_id ^ id) >> 48; }
inline bool IsSameCluster(uint64_t id, uint64_t other_id) { return (id ^ other_id) << 16 == 0; }

}  // namespace kv
