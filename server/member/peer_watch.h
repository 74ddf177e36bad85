// Functions that poll a node's peers for their status, including peers that are not in its Raft
// configuration. Everything here runs on the node's loop.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "server/member/context.h"

namespace kv {

// Sends `self` in a Hello to every URL of each peer in `others`. Calls `done` within `timeout`,
// unless the node is destroyed first. The results are in the same order as `others`.
using PeerStatuses = std::vector<cluster::PeerStatus>;
using PeersSurveyed = absl::AnyInvocable<void(PeerStatuses) &&>;
void SurveyPeers(NodeContext& context, const cluster::NodeStatus& self,
                 const std::vector<cluster::ListedMember>& others, PeersSurveyed done,
                 absl::Duration timeout = absl::Seconds(2));

// Collects the status of the configured peers, the current and former members that `self` knows,
// and any additional peers in `more`. It then also queries the members named in their responses. A
// peer with two addresses may appear twice in the result. `done` is called unless the node is
// destroyed first.
void SurveyAll(NodeContext& context, const cluster::NodeStatus& self,
               std::vector<cluster::ListedMember> more, PeersSurveyed done);
inline auto AwaitSurvey(NodeContext& context, const cluster::NodeStatus& self) {
  return Await<PeerStatuses>([&](auto done) { SurveyAll(context, self, {}, std::move(done)); });
}

// Polls the peers every few seconds while the node is active, passes address changes on to the
// replica, and reports forks (server/member/cluster/fork.h). If this cluster is superseded, returns
// the successor's cluster ID.
Task<uint64_t> WatchPeers(NodeContext& context, Replica& replica,
                          std::function<cluster::NodeStatus()> read_self);

}  // namespace kv
