// Pure functions that detect forks: two clusters whose logs diverge after a common prefix.
//
// --force-new-cluster (force.h) creates a successor cluster from one member's data. Other members
// of the old cluster, the ancestor, may have later writes, for example if they were only
// partitioned. The logs cannot be merged, so those members stop serving and wait for an operator.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "server/member/cluster/node_status.h"

namespace kv::cluster {

// Whether `entry` may be a client's write. False for internal commands such as lease expiry.
bool MayWriteData(const Entry& entry);

// Returns whether this member's log might contain an acknowledged write that another log of the
// same cluster lacks. This log consists of `entries`, which follow `base`; the other log ends at
// `kept`. Uncommitted entries count too. Returns true if this log does not go back far enough to
// tell.
bool MayHaveWritesAfter(Position kept, Position base, std::span<const EntryPtr> entries);

// Returns the entry for `cluster_id` in `ancestors`, or null.
const Ancestor* FindAncestor(const Ancestors& ancestors, uint64_t cluster_id);
// Whether the process belongs to a cluster that has replaced the given one.
bool Replaces(const NodeStatus& process, uint64_t cluster_id);

// Returns a running member of the newest cluster that has replaced `cluster_id`, or null. Here and
// below, `seen` holds the other processes' responses to a Hello.
const NodeStatus* FindSuccessor(uint64_t cluster_id, const std::vector<PeerStatus>& seen);

// Returns a cluster that has replaced `cluster_id` according to `seen`, or 0 if there is none.
uint64_t SupersededBy(uint64_t cluster_id, const std::vector<PeerStatus>& seen);

// Returns a warning for each cluster in `seen` that has forked from this process's cluster.
std::vector<std::string> DescribeForks(const NodeStatus& self, const std::vector<PeerStatus>& seen);

}  // namespace kv::cluster
