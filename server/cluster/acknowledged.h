// Tracks how many committed log entries each member has acknowledged. The leader writes this to the
// log from time to time, so every member can detect another member whose disk lost entries: a
// restored old copy, or a disk that lost synced data. Such a member must not vote, because its vote
// could elect a leader that lacks a committed entry.
//
// Pure. Only the leader knows what was acknowledged after the last record in the log.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "server/raft/core.h"

namespace kv::cluster {

using Acknowledged = std::map<MemberId, Index>;

struct AcknowledgedFacts {  // The state of a leader.
  MemberId self = 0;
  raft::Members members;
  Index commit = 0;
  Index stable = 0;  // Last durable index of the leader's own log.
  std::vector<raft::FollowerStatus> followers;
  Acknowledged recorded;  // The last record in the log, as applied.
};

// Returns the next record to propose, or nullopt if no member has advanced by more than one entry.
// Each record is itself a log entry, so without that margin an idle cluster would write forever.
std::optional<Acknowledged> NewAcknowledged(const AcknowledgedFacts& facts);

}  // namespace kv::cluster
