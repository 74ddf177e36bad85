// Pure functions that decide whether a member may start a new single-member cluster from its own
// data, after an operator has declared the other members lost (--force-new-cluster).
//
// The flag names the cluster to abandon. The new cluster gets a different ID, so the flag is
// harmless if it stays set. The request is rejected if the other members have a leader or could
// elect one, or if another disk or the backup has newer data or can't be read. It is ignored if
// the cluster has already been replaced, because this member's data is then outdated.
//
// An earlier forced recovery may have caused a fork (fork.h), in which both the old cluster and its
// successor have writes. The operator may then name the successor instead, and this member's data
// replaces it even if it is still running.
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
  // The ID of the cluster to abandon, or 0 if the flag is unset or names another member. The flag
  // takes effect only if this is the member's own cluster or, after a fork, its successor.
  uint64_t cluster_id = 0;
  bool discards_newer = false;  // The flag ends in ":discard-newer", so newer data may be lost.
  std::string request;          // The flag's whole text.
};

// Returns the retry number at the end of a --force-new-cluster value, if it has one. A value that
// was rejected once never takes effect, so to retry, the operator appends a number such as ":2".
std::optional<uint16_t> ForceRequestNumber(std::string_view request);
// Returns a number that none of the rejected requests used, or 0 if none was rejected.
uint32_t NextForceNumber(const std::vector<std::string>& rejected);

struct ForceFacts {
  NodeStatus self;        // `self.holds` must be set.
  uint64_t given_up = 0;  // The ID of the cluster that --force-new-cluster abandons.
  bool discards_newer = false;
  RecoveryFacts others{};
  std::optional<BootstrapMarker> marker{};
};

struct ForceDecision {
  enum class Kind {
    kForce,
    kOver,     // The cluster has already been replaced.
    kRefused,  // The cluster is not lost, or newer data exists.
  };
  Kind kind = Kind::kForce;
  std::string reason{};  // The reason and the next step. Empty for kForce.
};
ForceDecision DecideForceNewCluster(const ForceFacts& facts);

}  // namespace kv::cluster
