// Decides whether a member may found a new cluster alone with its data, because an operator says
// that the other members are lost (--force-new-cluster).
//
// The operator names the cluster to give up. The new cluster has another id, so the setting has no
// effect after that and may stay. It is refused if the other members have a leader or could elect
// one. It has no effect if the cluster was already given up: then this disk is an old copy. Pure.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "server/cluster/peer_survey.h"
#include "server/cluster/platform.h"
#include "server/raft/members.h"

namespace kv::cluster {

struct ForceFacts {
  uint64_t cluster_id = 0;  // Of this member: the cluster to give up.
  MemberId self = 0;
  raft::Members members;           // The newest in its log.
  std::vector<PeerStatus> others;  // Their status now.
  std::optional<Marker> marker{};  // If there is one.
};

struct ForceDecision {
  enum class Kind {
    kForce,
    kOver,     // The cluster was given up before.
    kRefused,  // The cluster is not lost.
  };
  Kind kind = Kind::kForce;
  std::string reason{};  // Unless kForce: the reason and the next step.
};
ForceDecision DecideForceNewCluster(const ForceFacts& facts);

}  // namespace kv::cluster
