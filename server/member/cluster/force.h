// Decides whether a member may found a new cluster alone with its data, because an operator says
// that the other members are lost (--force-new-cluster).
//
// The operator names the cluster to give up. The new cluster has another id, so the setting has no
// effect after that and may stay. It is refused if the other members have a leader or could elect
// one, and if another disk or the backup has newer data. It has no effect if the cluster was
// already given up: then this disk is an old copy.
//
// After a fork (fork.h), the operator may name the successor of this disk's cluster instead. That
// choice replaces the successor even while it runs. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "server/member/cluster/platform.h"
#include "server/member/cluster/recovery_facts.h"

namespace kv::cluster {

using recovery::kDiscardNewer;

// The value of --force-new-cluster.
struct ForceOptions {
  // The lost cluster, or 0 if the flag does not name this member. It is ignored unless it is the
  // disk's cluster or, after a fork, the successor.
  uint64_t cluster_id = 0;
  bool discards_newer = false;  // The flag has the suffix kDiscardNewer.
  std::string order;            // The flag's whole text.
};

// An order that was refused never acts. A new order differs from it by a last suffix such as ":2".
std::optional<uint16_t> NumberOfOrder(std::string_view order);
// Returns a number that no order of `refused` has, or 0 if there are none.
uint32_t NextOrder(const std::vector<std::string>& refused);

struct ForceFacts {
  NodeStatus self;        // `self.holds` must be set.
  uint64_t given_up = 0;  // The cluster that the operator has named.
  bool discards_newer = false;
  RecoveryFacts others{};
  std::optional<Marker> marker{};
};

struct ForceDecision {
  enum class Kind {
    kForce,
    kOver,     // The cluster was given up before.
    kRefused,  // The cluster is not lost, or newer data exists.
  };
  Kind kind = Kind::kForce;
  std::string reason{};  // The reason and the next step. Empty for kForce.
};
ForceDecision DecideForceNewCluster(const ForceFacts& facts);

}  // namespace kv::cluster
