// Pure functions that find a cluster's problems and suggest a fix for each. The console and `kvctl
// status` print them verbatim, so a new check needs only its inputs in MemberStatus and its logic
// in diagnosis.cc.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "proto/kvd/v1/admin.pb.h"
#include "server/raft/members.h"

namespace kv::api {

// The share of the data that is MVCC history, which a compaction would free.
struct HistoryShare {
  int64_t revision = 0;  // The revision of the measurement, or 0 before the first one.
  uint64_t percent = 0;
  int64_t compacted = -1;  // The revision of the last compaction.
};

// Whether a member is full or nearly full. Only then does Diagnose need the HistoryShare.
bool IsLowOnSpace(const kvd::v1::ClusterStatusResponse& cluster);

// Adds lag, spare voters and problems to `cluster`, which must have the status of all `members`.
void Diagnose(const raft::Members& members, kvd::v1::ClusterStatusResponse& cluster,
              const HistoryShare& history = {});

// Adds the problems caused by clients: a request that stalls all members, and each limit that has
// rejected requests. Unless `names_clients` is set, also removes client identities from `cluster`.
void DiagnoseClients(kvd::v1::ClusterStatusResponse& cluster, bool names_clients);

// Adds a single problem that covers all nearly full quotas. If `public_prefixes` is set, the
// message names the key prefix of the fullest one.
void DiagnoseQuotas(const std::vector<kvd::v1::QuotaStatus>& quotas, bool public_prefixes,
                    kvd::v1::ClusterStatusResponse& cluster);

// Reports the progress of a rolling upgrade. `cluster_version` is the cluster version that this
// member has applied. `confirmed` means that a linearizable read has shown it to be current.
kvd::v1::Upgrade DiagnoseUpgrade(const kvd::v1::ClusterStatusResponse& cluster,
                                 uint32_t cluster_version, bool confirmed);

// Whether any member requires credentials, so that anonymous callers may not see everything.
bool AuthenticatesClients(const kvd::v1::ClusterStatusResponse& cluster);
// Removes what anonymous callers may not see: settings, the backup URL, and whether the peer
// port is protected. Call it before Diagnose, which copies such facts into the problems.
void RemovePrivateFacts(kvd::v1::ClusterStatusResponse& cluster);
// Adds a problem that counts those which only `full` has, so that `cluster` doesn't look healthy.
void AddHiddenProblems(const kvd::v1::ClusterStatusResponse& full,
                       kvd::v1::ClusterStatusResponse& cluster);

// Returns the status of a process that isn't serving clients. `reason` may be empty.
kvd::v1::ClusterStatusResponse DiagnoseWaiting(std::string_view reason);

}  // namespace kv::api
