// Asks every member of a cluster for its status; used by status, top and check.
#pragma once

#include <climits>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "client/kvctl/cli/session.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/admin.pb.h"

namespace kv::kvctl {

struct MemberSurvey {
  std::string endpoint = {};  // Empty if the member has published no client URL.
  std::string name = {};
  uint64_t id = 0;
  std::optional<pb::StatusResponse> status = {};
  // Set instead of `status` if the process does not serve client requests.
  std::optional<kvd::v1::NodeStatusResponse> node_status = {};
  std::string version = {};                    // The server's version, or empty if it is unknown.
  std::optional<kvd::v1::Memory> memory = {};  // Only kvd reports its memory.
  std::vector<std::string> warnings = {};      // Only kvd reports warnings.
  std::string error = {};  // Why the member did not answer, or what is wrong with it.
};

struct ClusterSurvey {
  std::vector<MemberSurvey> members;
  int64_t voters = 0;         // The number of voters, or 0 if no member sent the member list.
  bool any_status = false;    // False if no member sent its status. The leader is then unknown.
  uint64_t leader = 0;        // The ID of the leader, or 0 if no member named one.
  uint64_t leader_index = 0;  // Last log index of the leader.
};

// Asks the endpoints of the session, then all other members at the addresses that they published.
// Unavailable if no member answers.
absl::StatusOr<ClusterSurvey> SurveyCluster(const Session& session);

// Asks a member for what its console shows. Prefers the leader, but avoids release 0.1.0, which
// knows no events and fewer problems. Unimplemented if the servers are not kvd, or none serves.
absl::StatusOr<kvd::v1::ClusterStatusResponse> AskForDiagnosis(const Session& session,
                                                               const ClusterSurvey& cluster);
// Formats the newest `count` events, one on each line, oldest first.
std::string EventLines(const kvd::v1::ClusterStatusResponse& status, int count = INT_MAX);

std::string_view Role(const pb::StatusResponse& status);
// The state of a process that does not serve (such as BLANK or HALTED), and what it waits for.
std::string StateOf(const kvd::v1::NodeStatusResponse& node_status);
std::string WaitsOf(const kvd::v1::NodeStatusResponse& node_status);
// How many log entries of the leader the member has not applied yet.
uint64_t Lag(const ClusterSurvey& cluster, const pb::StatusResponse& status);
// Why the member has no status, and the errors that it reports.
std::string Errors(const MemberSurvey& line);
// The endpoint without its scheme.
std::string Address(std::string endpoint);

}  // namespace kv::kvctl
