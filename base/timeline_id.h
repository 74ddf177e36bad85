// The IDs of a cluster's backup timelines.
//
// A backup forks if a cluster and a copy of it, started from copies of its disks, both write to it.
// Each branch of the history is called a timeline, and has its own folder (see
// docs/operate/backup.md).
#pragma once

#include <cstdint>

namespace kv {

// Returns the ID of the timeline with the given number. Timeline 0 uses the cluster ID, and the IDs
// of later timelines differ from it only in the top 16 bits.
inline uint64_t TimelineId(uint64_t cluster_id, uint64_t number) {
  return cluster_id ^ (number << 48);
}
inline uint64_t TimelineNumber(uint64_t cluster_id, uint64_t id) { return (cluster_id ^ id) >> 48; }
// Whether two timeline IDs belong to the same cluster, which means that their low 48 bits match.
inline bool IsSameCluster(uint64_t id, uint64_t other_id) { return (id ^ other_id) << 16 == 0; }

}  // namespace kv
