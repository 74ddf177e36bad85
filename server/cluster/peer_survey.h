// SurveyPeers asks processes for their status: members, and processes that are not members yet.
#pragma once

#include <memory>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/cluster/node_status.h"
#include "server/replica/network.h"
#include "server/runtime/loop_handle.h"

namespace kv::cluster {

struct PeerStatus {
  ListedMember who;
  absl::StatusOr<NodeStatus> node_status;  // An error if the process has not responded.
};

inline constexpr absl::Duration kSurveyTimeout = absl::Seconds(2);

// Sends a Hello from `self` to all URLs of each of `others`. `done` gets the results in the order
// of `others`, on the handle's loop, within `timeout`. It is not called after the handle closes.
using PeersSurveyed = absl::AnyInvocable<void(std::vector<PeerStatus>) &&>;
void SurveyPeers(Network* network, const std::shared_ptr<LoopHandle>& handle,
                 const NodeStatus& self, const std::vector<ListedMember>& others,
                 absl::Duration timeout, PeersSurveyed done);

// The members without `self`, with the addresses in their records.
std::vector<ListedMember> OthersOf(const raft::Members& members, MemberId self);

// Returns the responses that describe a log (`holds`), from running or halted processes. Stale
// disks of a superseded cluster are left out, unless there are no other disks.
std::vector<const NodeStatus*> DisksAmong(const std::vector<PeerStatus>& seen);

}  // namespace kv::cluster
