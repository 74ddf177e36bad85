// Collects the status of all members of a cluster, for kvctl's status, top, check and debug.
//
// kvctl connects only to --endpoints, because the advertised URLs may be unreachable, for example
// behind a port-forward. One kvd member reports the status of the others.
#pragma once

#include <climits>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "client/kvctl/remote/session.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/admin.pb.h"

namespace kv::kvctl {

struct MemberSurvey {
  std::string endpoint = {};  // Empty if the member is not among the endpoints.
  // Set if the process has answered at `endpoint`. Use it for further calls, because a load
  // balancer may pass a new connection to another member.
  std::shared_ptr<client::RpcClient> connection = {};
  bool asked = true;  // False if neither kvctl nor another member has asked this member.
  std::string name = {};
  uint64_t id = 0;
  bool standby = false;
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
  uint64_t leader = 0;        // The ID of the leader, or 0 if no member reported one.
  uint64_t commit_index = 0;  // The highest commit index among the members.
  // The response to the ClusterStatus RPC, which the web console also shows. It is Unimplemented if
  // none of the endpoints is a kvd that serves clients.
  absl::StatusOr<kvd::v1::ClusterStatusResponse> diagnosis = absl::UnimplementedError(
      "none of the endpoints is a kvd member that is serving clients; see `kvctl status`");
};

// Queries each endpoint for its own status, leaving `diagnosis` and `voters` unset.
ClusterSurvey SurveyEndpoints(const Session& session);
// Adds `diagnosis`, `voters` and the members that are not among the endpoints. Returns Unavailable
// if no endpoint responds.
absl::StatusOr<ClusterSurvey> CompleteSurvey(const Session& session, ClusterSurvey cluster);
// Runs SurveyEndpoints followed by CompleteSurvey.
absl::StatusOr<ClusterSurvey> SurveyCluster(const Session& session);

// Formats the newest `count` events, one on each line, oldest first.
std::string EventLines(const kvd::v1::ClusterStatusResponse& status, int count = INT_MAX);

// Returns the member's Raft role, or StateOf() if it does not serve clients. Without any status,
// returns "down" if the member was asked for one, and "unknown" otherwise.
std::string Role(const MemberSurvey& line);
// For a process that does not serve clients, these return its state (such as BLANK or HALTED) and
// what it is waiting for.
std::string StateOf(const kvd::v1::NodeStatusResponse& node_status);
std::string WaitReasons(const kvd::v1::NodeStatusResponse& node_status);
// How many committed log entries the member has not applied yet.
uint64_t Lag(const ClusterSurvey& cluster, const pb::StatusResponse& status);
// Returns the errors that the member reports, including the reason for a missing status.
std::string Errors(const MemberSurvey& line);
// The endpoint without its scheme.
std::string Address(std::string endpoint);

}  // namespace kv::kvctl
