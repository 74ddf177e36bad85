// Decides whether a blank disk may join the cluster, and as which member. The leader calls it for
// each request `join` (join.h). Pure.
//
// A disk joins as a learner; reconciler.h promotes it. It gets a member's record in one of two
// ways:
// - An operator has created the record with `member add`. The first disk that asks with its peer
//   URL is bound to it. After that, no other disk can have the record.
// - Under discovery, the leader creates a record for the disk's slot, and manages that member.
//
// Guarantees: without discovery, only members that were added are admitted. A slot has one member,
// except while a replacement for a lost member catches up. A member that still answers, or that an
// operator added, is never replaced. A disk that lost acknowledged data never gets its old member
// id back.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "server/member/cluster/join.h"
#include "server/member/cluster/slots.h"

namespace kv::cluster {

struct JoinFacts {
  uint32_t cluster_version = 1;  // The machine version that all members support.
  std::string token_hash;
  bool counted = false;                 // Whether the platform defines a desired member count.
  std::optional<DesiredCount> desired;  // The last known count.
  MemberActivities activities;
  std::set<std::string> answering;  // UUIDs of the disks that just answered a Hello.
  MemberId fresh_id = 0;            // A random id for the new member.
  bool discovers = false;           // The leader runs with --join, or in a StatefulSet.
};

struct JoinDecision {
  JoinAnswer::Kind kind = JoinAnswer::RETRY;
  std::string reason;                        // Why the disk is not admitted.
  MemberId member_id = 0;                    // The member id of an admitted disk.
  std::optional<raft::MemberChange> change;  // The change that must commit before the admission.
};
JoinDecision DecideAdmission(const ReconcilerOptions& options, const raft::Members& members,
                             const JoinRequest& request, const JoinFacts& facts);

// The members that the new disk would replace. Before DecideAdmission, the caller sends each of
// them a Hello, to see whether it still answers (JoinFacts::answering).
std::vector<MemberRecord> HoldersToReplace(const raft::Members& members,
                                           const JoinRequest& request);

}  // namespace kv::cluster
