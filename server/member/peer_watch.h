// Finds the other processes of a node's cluster, also those that its Raft log does not know.
// Everything here runs on the node's loop.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "server/member/context.h"

namespace kv {

// Sends a Hello from `self` to all URLs of each of `others`. `done` gets the results in the order
// of `others` within `timeout`, unless the node is destroyed first.
using Seen = std::vector<cluster::PeerStatus>;
using PeersSurveyed = absl::AnyInvocable<void(Seen) &&>;
void SurveyPeers(NodeContext& context, const cluster::NodeStatus& self,
                 const std::vector<cluster::ListedMember>& others, PeersSurveyed done,
                 absl::Duration timeout = absl::Seconds(2));

// Asks for the status of `more`, of the processes that the settings list, and of the present and
// former members that `self` knows. It then asks the members that the answers name. The result may
// have a process twice, at two addresses. `done` is called unless the node is destroyed first.
void SurveyAll(NodeContext& context, const cluster::NodeStatus& self,
               std::vector<cluster::ListedMember> more, PeersSurveyed done);
inline auto AwaitSurvey(NodeContext& context, const cluster::NodeStatus& self) {
  return Await<Seen>([&](auto done) { SurveyAll(context, self, {}, std::move(done)); });
}

// Surveys the other processes every few seconds, while the node is active. It tells the replica of
// members that have moved, and reports forks (server/member/cluster/fork.h). Once the cluster was
// given up, it returns the id of the successor.
Task<uint64_t> WatchPeers(NodeContext& context, Replica& replica,
                          std::function<cluster::NodeStatus()> read_self);

}  // namespace kv
