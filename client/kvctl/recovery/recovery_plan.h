// Advice for a person whose cluster has lost its quorum or has forked ("kvctl recover plan").
//
// The steps lead to the newest state that could be reached, on a disk or in the continuous backup.
// The plan names each source that could not be asked. Pure.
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
  // The member whose disk to continue from, and the cluster that it replaces. Empty and 0 if the
  // backup is newer, if a person must choose, or if there is nothing to recover.
  std::string survivor{};
  uint64_t cluster_id = 0;
};

// Keeps one entry per process and per backup, in order. A response is preferred to an error.
recovery::Facts WithoutDuplicates(recovery::Facts facts);

// `facts` must have no duplicates. The commands in the steps fit `facts.deployment()`, and those
// that restore a backup run on the machine of `facts.self()`.
RecoveryPlan PlanRecovery(const recovery::Facts& facts);

}  // namespace kv::kvctl
