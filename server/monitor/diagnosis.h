// Finds the problems of a cluster, and the next step for each. The console and `kvctl status` print
// them as they are. Pure functions.
#pragma once

#include <string_view>

#include <cstdint>
#include "proto/kvd/v1/admin.pb.h"
#include "server/raft/members.h"

namespace kv::api {

// What a compaction would free.
struct HistoryShare {
  int64_t revision = 0;  // The share was measured at this revision. 0: it is not known yet.
  uint64_t percent = 0;
  int64_t compacted = -1;  // The revision of the last compaction.
};

// Whether a problem of the cluster will need the HistoryShare.
bool IsShortOfSpace(const kvd::v1::ClusterStatusResponse& cluster);

// `cluster` has the status of each of the `members`. Adds their lag, the spare voters and the
// problems.
void Diagnose(const raft::Members& members, kvd::v1::ClusterStatusResponse& cluster,
              const HistoryShare& history = {});

// `machine_version` is that of the asking member's state. `confirmed`: a linearizable read has
// shown that this state is current.
kvd::v1::Upgrade DiagnoseUpgrade(const kvd::v1::ClusterStatusResponse& cluster,
                                 uint32_t machine_version, bool confirmed);

// The status at a process that does not serve clients. `reason` may be empty.
kvd::v1::ClusterStatusResponse DiagnoseWaiting(std::string_view reason);

}  // namespace kv::api
