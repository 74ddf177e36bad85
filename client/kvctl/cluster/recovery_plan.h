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
  std::string verdict;  // The state of the cluster, in one sentence.
  std::string loss{};   // What following the steps loses at worst, if anything.
  // The members and backups that could not be queried and may have newer data, with the reasons.
  std::vector<std::string> not_asked{};
  std::vector<std::string> steps{};  // Instructions and commands, in order.
  // The member to recover from, and the ID of the cluster being replaced. Both are unset if the
  // backup is newer, if the operator must choose, or if there is nothing to recover.
  std::string survivor{};
  uint64_t cluster_id = 0;
};

// Keeps one entry per process and per backup, preserving their order. If a process both responded
// and failed to respond (at different addresses), the response is kept.
recovery::Facts WithoutDuplicates(recovery::Facts facts);

// `facts` must have no duplicates. The commands in the plan are tailored to `facts.deployment()`.
// Those that restore a backup must be run on the machine that `facts.self()` describes.
RecoveryPlan PlanRecovery(const recovery::Facts& facts);

}  // namespace kv::kvctl
