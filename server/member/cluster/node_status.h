// NodeStatus is how a process describes itself in a Hello: its identity, its cluster if it has one,
// and a summary of its log. proto/internal/peer.proto documents the fields.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "server/member/cluster/identity.h"
#include "server/raft/members.h"

namespace kv::cluster {

using NodeStatus = kvd::internal::NodeStatus;
using LogSummary = kvd::internal::LogSummary;
using Ancestors = kvd::internal::Ancestors;  // The clusters that this one replaced (fork.h).
using Ancestor = Ancestors::Cluster;

// Returns the status of a BLANK process. Callers build every other status by adding to it.
NodeStatus BlankStatus();
LogSummary MakeLogSummary(Term term, Position last, Index commit, const raft::Members& members);
Ancestor MakeAncestor(uint64_t cluster_id, Position kept, const raft::Members& members);
// Malformed input decodes as an empty list. The concatenation of two encoded lists decodes as one
// combined list.
Ancestors DecodeAncestors(std::string_view bytes);

// Decodes the `members` of a LogSummary, an Ancestor or a JoinAnswer. Empty if they are not known.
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
// Return the last position and the newest configuration in a process's log. Both require the status
// to include a log summary (the field `holds`).
inline Position LastOf(const NodeStatus& disk) { return ToPosition(disk.holds().last()); }
inline raft::Members MembersOf(const NodeStatus& disk) { return MembersIn(disk.holds()); }

// A process and its addresses: one entry of --initial-cluster or --join, or one pod.
struct ListedMember {
  std::string name;
  std::vector<std::string> peer_urls;
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};
inline ListedMember ListingOf(const NodeStatus& status) {
  return {status.name(), ToVector(status.peer_urls())};
}

// Returns all members except `self`, with the peer URLs from their records.
std::vector<ListedMember> OthersOf(const raft::Members& members, MemberId self);

struct PeerStatus {
  ListedMember who;
  absl::StatusOr<NodeStatus> node_status;  // An error if the process has not responded.
};
// Whether the process has abandoned its data in order to join the successor cluster.
inline bool IsGivenUp(const NodeStatus& disk) {
  return disk.holds().stale() && disk.superseded_by() != 0;
}
// Returns the responses that include a log summary, whether the process is running or halted.
// Processes that have abandoned their data (IsGivenUp) are returned only if all of them have.
std::vector<const NodeStatus*> ResponsesWithLog(const std::vector<PeerStatus>& seen);

}  // namespace kv::cluster
