// Recognizes forks: two clusters that continue one history in different ways. Pure.
//
// --force-new-cluster (force.h) makes a successor of a cluster from one disk. Other disks of that
// ancestor may have further writes, for example because they were only cut off. No program can
// merge the two histories. So these disks stop serving and wait for an operator.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "server/member/cluster/node_status.h"

namespace kv::cluster {

// Whether `entry` may be a client's write. False for internal commands such as lease expiry.
bool MayWriteData(const Entry& entry);

// Whether the log of `base` and `entries` may have an acknowledged write that is missing in another
// log of the same cluster, which ends at `kept`. Uncommitted entries count too. Returns true if the
// log does not go back far enough to tell.
bool MayHaveWritesAfter(Position kept, Position base, std::span<const EntryPtr> entries);

// Returns the entry for `cluster_id` in `ancestors`, or null.
const Ancestor* FindAncestor(const Ancestors& ancestors, uint64_t cluster_id);
// Whether the cluster of `process` is a successor of `cluster_id`.
bool Replaces(const NodeStatus& process, uint64_t cluster_id);

// A running member of the newest cluster that has replaced `cluster_id`, or null.
const NodeStatus* FindSuccessor(uint64_t cluster_id, const std::vector<PeerStatus>& seen);

// Returns a cluster that has replaced `cluster_id` according to `seen`, or 0 if there is none.
uint64_t SupersededBy(uint64_t cluster_id, const std::vector<PeerStatus>& seen);

// A warning for the member `self` about each other cluster that shares a part of its history.
std::vector<std::string> DescribeForks(const NodeStatus& self, const std::vector<PeerStatus>& seen);

}  // namespace kv::cluster
