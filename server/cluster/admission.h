// Decides whether a new member may join the cluster. The leader calls it when a process with a
// blank disk asks to join (join.h). Pure.
//
// Guarantees: a cluster whose members are all managed by an operator admits nobody. A slot has one
// member, except while a replacement for a lost member catches up. A member that still answers is
// never replaced. A disk that lost acknowledged data never gets its old member id back.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "server/cluster/join.h"
#include "server/cluster/slots.h"

namespace kv::cluster {

struct JoinFacts {
  uint32_t cluster_version = 1;  // The machine version that all members support.
  std::string token_hash;
  bool counted = false;                 // Whether the platform defines a desired member count.
  std::optional<DesiredCount> desired;  // The last known count.
  MemberActivities activities;
  std::set<std::string> answering;  // UUIDs of the disks that just answered a Hello.
  MemberId fresh_id = 0;            // A random id for the new member.
  bool discovers = true;            // The leader runs with --join, or in a StatefulSet.
};

struct JoinDecision {
  JoinAnswer::Kind kind = JoinAnswer::Kind::kRetry;
  std::string reason;                        // The reason, unless granted.
  MemberId member_id = 0;                    // If granted: the member id of the disk.
  std::optional<raft::MemberChange> change;  // If granted: the change to make first.
};
// `members` must not be a joint configuration.
JoinDecision DecideAdmission(const ReconcilerOptions& options, const raft::Members& members,
                             const JoinRequest& request, const JoinFacts& facts);

// The members that the new disk would replace. Before DecideAdmission, the caller sends each of
// them a Hello, to see whether it still answers (JoinFacts::answering).
std::vector<MemberRecord> HoldersToReplace(const raft::Members& members,
                                           const JoinRequest& request);

}  // namespace kv::cluster
