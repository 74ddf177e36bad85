// Pure functions that decide whether a member may start a new single-member cluster from its own
// data, after an operator has declared the other members lost (--force-new-cluster).
//
// The flag names the cluster to abandon. The new cluster gets a different ID, so the flag is
// harmless if it stays set. The request is rejected if the other members have a leader or could
// elect one, or if another disk or the backup has newer data. It is ignored if the cluster has
// already been replaced, because this member's data is then outdated.
//
// After a fork (fork.h), the operator may instead name the successor cluster. This member's data
// then replaces the successor, even if that is still running.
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
  // The ID of the lost cluster, or 0 if the flag does not name this member. The flag is ignored
  // unless this is the member's own cluster or, after a fork, that cluster's successor.
  uint64_t cluster_id = 0;
  bool discards_newer = false;  // The flag has the suffix kDiscardNewer.
  std::string request;          // The flag's whole text.
};

// A rejected request never takes effect later. To retry, the operator appends a number such as ":2"
// to the flag. Returns that number, if any.
std::optional<uint16_t> ForceRequestNumber(std::string_view request);
// Returns a number that none of the rejected requests used, or 0 if none was rejected.
uint32_t NextForceNumber(const std::vector<std::string>& refused);

struct ForceFacts {
  NodeStatus self;        // `self.holds` must be set.
  uint64_t given_up = 0;  // The cluster that the operator has named.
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
