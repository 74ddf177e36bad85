// NodeStatus is what a process says about itself in a Hello: who it is, whether its disk belongs to
// a cluster, and what a running member holds. proto/internal/peer.proto describes its fields.
#pragma once

#include <string>
#include <vector>

#include "server/cluster/identity.h"
#include "server/raft/members.h"

namespace kv::cluster {

// Whether a log that ends at `last` is more up-to-date, as Raft defines it, than one at `other`.
inline bool IsNewer(Position last, Position other) {
  return last.term != other.term ? last.term > other.term : last.index > other.index;
}

using NodeStatus = kvd::internal::NodeStatus;
using Holding = kvd::internal::Holding;      // A summary of a member's log and state.
using Ancestors = kvd::internal::Ancestors;  // The clusters that were given up (fork.h).
using Ancestor = Ancestors::Cluster;

// Decodes the `members` of a Holding, an Ancestor or a JoinAnswer. Empty if they are not known.
template <typename Message>
raft::Members MembersIn(const Message& message) {
  return raft::DecodeMembers(message.members()).value_or(raft::Members());
}
inline Position ToPosition(const kvd::internal::Position& at) { return {at.index(), at.term()}; }
inline std::vector<std::string> ToVector(
    const google::protobuf::RepeatedPtrField<std::string>& urls) {
  return {urls.begin(), urls.end()};
}

inline State StateOf(const NodeStatus& status) { return static_cast<State>(status.state() - 1); }
// The last entry and the newest configuration in the log of a process that has `holds`.
inline Position LastOf(const NodeStatus& disk) { return ToPosition(disk.holds().last()); }
inline raft::Members MembersOf(const NodeStatus& disk) { return MembersIn(disk.holds()); }

// A process and its addresses: one entry of --initial-cluster or --join, or one pod.
struct ListedMember {
  std::string name;
  std::vector<std::string> peer_urls;
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};
inline ListedMember ListingOf(const NodeStatus& of) {
  return {of.name(), ToVector(of.peer_urls())};
}

}  // namespace kv::cluster
