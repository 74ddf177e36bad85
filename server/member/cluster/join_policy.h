// Decides whether a process with an empty data directory may join the cluster, and as which member.
// The leader calls these pure functions for each "join" request (join.h).
//
// A process joins as a learner, which reconciler.h promotes later. Its member record comes from one
// of two places:
// - `member add` created it. The first process that asks with the record's peer URL is bound to the
//   record permanently.
// - With discovery, the leader creates a record for the process's name and manages that member.
//
// Without discovery, only members that an operator added can join. Each name has one member, except
// while the replacement for a lost member catches up. A member that still responds, or that an
// operator added, is never replaced. A process that lost acknowledged data never gets its old
// member ID back.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "server/member/cluster/join.h"
#include "server/member/cluster/membership_rules.h"

namespace kv::cluster {

struct JoinFacts {
  uint32_t cluster_version = 1;  // The version that all members support.
  std::string token_hash;
  bool counted = false;                 // Whether the platform defines a desired member count.
  std::optional<DesiredCount> desired;  // The last known count.
  MemberActivities activities;
  std::set<std::string> answering;  // Node UUIDs of the processes that just answered a Hello.
  MemberId fresh_id = 0;            // A random id for the new member.
  bool discovers = false;           // The leader runs with --join, or in a StatefulSet.
};

struct JoinDecision {
  JoinAnswer::Kind kind = JoinAnswer::RETRY;
  std::string reason{};                        // Why the request was not granted.
  MemberId member_id = 0;                      // Set if the request is granted.
  std::optional<raft::MemberChange> change{};  // Must commit before the response is sent.
};
JoinDecision DecideJoin(const ReconcilerOptions& options, const raft::Members& members,
                        const JoinRequest& request, const JoinFacts& facts);

// Returns the members that the joining process would replace. Before DecideJoin, the caller sends
// each of them a Hello to see whether it is still alive (JoinFacts::answering).
std::vector<MemberRecord> MembersToReplace(const raft::Members& members,
                                           const JoinRequest& request);

}  // namespace kv::cluster
