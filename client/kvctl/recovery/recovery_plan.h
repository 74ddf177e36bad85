// Advice for a person whose cluster has lost its quorum or has forked ("kvctl recover plan").
//
// The steps lead to the newest state that could be reached, on a disk or in the continuous backup.
// The plan names each source that could not be asked. Pure.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "server/member/cluster/recovery_facts.h"

namespace kv::cluster {

// How the planning process is deployed, which determines the commands in the steps.
struct Deployment {
  std::string name;
  std::string data_dir;
  bool discovers = false;     // An empty disk joins by itself.
  bool restores = false;      // The process runs with --restore-from.
  std::string statefulset{};  // Empty outside Kubernetes.
  std::string kubernetes_namespace{};
  std::string helm_chart{};  // A file name, or oci://REPOSITORY:VERSION.
};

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

// `facts` has no duplicates, and includes the planning process.
RecoveryPlan PlanRecovery(const RecoveryFacts& facts, const Deployment& deployment);

}  // namespace kv::cluster
