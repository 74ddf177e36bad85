// Builds the disaster recovery plan (`kvctl recover plan`) after quorum loss or a fork.
//
// The plan restores the newest reachable state, whether it is on a disk or in the continuous
// backup, and lists every source that could not be queried. These functions do no I/O.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "proto/recovery_rules.h"

namespace kv::kvctl {

struct RecoveryPlan {
  std::string verdict;                   // The state of the cluster, in one sentence.
  std::string loss{};                    // The data that the steps lose at worst, if any.
  std::vector<std::string> not_asked{};  // Each source that may have newer data, with the reason.
  std::vector<std::string> steps{};      // Instructions and commands, in order.
  // The member to recover from, and the ID of the cluster being replaced. Both are unset if the
  // backup is newer, if the operator must choose, or if there is nothing to recover.
  std::string survivor{};
  uint64_t cluster_id = 0;
};

// Keeps one entry per process and per backup, in order. A response is preferred to an error.
recovery::Facts WithoutDuplicates(recovery::Facts facts);

// `facts` must have no duplicates. The commands in the steps fit `facts.deployment()`, and those
// that restore a backup run on the machine of `facts.self()`.
RecoveryPlan PlanRecovery(const recovery::Facts& facts);

}  // namespace kv::kvctl
