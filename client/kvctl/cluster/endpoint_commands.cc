#include <fmt/format.h>

#include <atomic>
#include <chrono>
#include <cstdio>

#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

struct EndpointArguments : Arguments {
  bool cluster = Bind(&cluster, "cluster", "use the endpoints of all cluster members");
};

absl::StatusOr<std::vector<std::string>> EndpointsOf(const EndpointArguments& arguments,
                                                     const Session& session) {
  if (!arguments.cluster) return session.options().endpoints;
  absl::StatusOr<std::vector<std::string>> endpoints = session.MemberEndpoints();
  if (endpoints.ok() && endpoints->empty()) {
    return absl::UnknownError(
        "no member has published a client URL; start the members with "
        "--advertise-client-urls, or list them in --endpoints");
  }
  return endpoints;
}

std::string AlarmNames(const pb::AlarmResponse& response) {
  std::string names = "Active Alarm(s): ";
  for (const pb::AlarmMember& alarm : response.alarms()) {
    const bool known = alarm.alarm() == pb::NOSPACE || alarm.alarm() == pb::CORRUPT;
    names += known ? pb::AlarmType_Name(alarm.alarm()) + " " : "UNKNOWN ";
  }
  return names;
}

// Sets `code` if the endpoint can't serve a read.
EndpointHealth AskHealth(const Session& session, const std::string& endpoint,
                         std::atomic<Exit>& code) {
  auto begin = std::chrono::steady_clock::now();
  pb::RangeRequest request;
  request.set_key("health");
  auto answer = session.CallAt(endpoint, client::kRange, request);
  const absl::Duration took = absl::FromChrono(std::chrono::steady_clock::now() - begin);
  // "Permission denied" also proves that a quorum answered.
  bool served = answer.ok() || absl::IsPermissionDenied(answer.status);
  if (!served) {
    if (ExitCodeOf(answer.status) == kBadConnection) code = kBadConnection;
    return {endpoint, took, ErrorText(answer)};
  }
  auto alarms = session.CallAt(endpoint, client::kAlarmGet, pb::AlarmRequest());
  if (!alarms.ok()) return {endpoint, took, "Unable to fetch the alarm list"};
  return {endpoint, took, alarms.response.alarms().empty() ? "" : AlarmNames(alarms.response)};
}

Outcome ShowHealth(const EndpointArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(std::vector<EndpointHealth>()));
  ASSIGN_OR_RETURN(std::vector<std::string> endpoints, EndpointsOf(arguments, session));
  std::atomic<Exit> code = kError;
  std::vector<EndpointHealth> list = AskAll(
      endpoints, [&](const std::string& endpoint) { return AskHealth(session, endpoint, code); });
  bool healthy = true;
  for (const EndpointHealth& health : list) {
    if (health.error.empty()) continue;
    healthy = false;
    if (session.style().format == Format::kSimple) {
      fmt::print(stderr, "{} is unhealthy: failed to commit proposal: {}\n", health.endpoint,
                 WithClusterFlags(health.error));
    }
  }
  Print(*Show(list, session.style()));
  return healthy ? kOk : Fail(code, "unhealthy cluster");
}

// Sends the request to every endpoint and prints the responses. Failures go to stderr. With
// `repeats_error`, the last failure is printed again at the end as an "Error:" line.
template <typename Item, typename Method>
Outcome ShowAnswers(const EndpointArguments& arguments, const Method& method,
                    const typename Method::Request& request, std::string_view what,
                    bool repeats_error) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(std::vector<Item>()));
  ASSIGN_OR_RETURN(std::vector<std::string> endpoints, EndpointsOf(arguments, session));
  const auto answers = AskAll(endpoints, [&](const std::string& endpoint) {
    return session.CallAt(endpoint, method, request);
  });
  std::vector<Item> list;
  std::optional<std::string> error;
  Exit code = kOk;
  for (size_t i = 0; i < answers.size(); ++i) {
    if (answers[i].ok()) {
      list.push_back({endpoints[i], answers[i].response});
      continue;
    }
    error = ErrorText(answers[i]);
    code = ExitCodeOf(answers[i].status);
    fmt::print(stderr, "Failed to get the {} of endpoint {} ({})\n", what, endpoints[i],
               WithClusterFlags(*error));
  }
  Print(*Show(list, session.style()));
  if (!error) return kOk;
  return repeats_error ? Fail(code, *error) : code;
}

Outcome ShowEndpointStatus(const EndpointArguments& arguments) {
  return ShowAnswers<EndpointStatus>(arguments, client::kStatus, {}, "status",
                                     /*repeats_error=*/false);
}

struct HashArguments : EndpointArguments {
  int64_t rev = Bind(&rev, "rev", "compute the hash up to this revision (0: latest)");
};

Outcome ShowHashes(const HashArguments& arguments) {
  pb::HashKVRequest request;
  request.set_revision(arguments.rev);
  return ShowAnswers<EndpointHash>(arguments, client::kHashKV, request, "hash",
                                   /*repeats_error=*/true);
}

}  // namespace

Command EndpointCommand() {
  return {
      .name = "endpoint",
      .summary = "Show the health, status or key hash of each endpoint",
      .flags = EndpointArguments().flags,
      .children = {
          {.name = "health",
           .summary = "Check the health of each endpoint",
           .text = "An endpoint is healthy if it can serve a linearizable read, which requires a\n"
                   "quorum, and no alarm is active. The exit code is not 0 if any endpoint is\n"
                   "unhealthy.\n\n"
                   "Examples:\n"
                   "  kvctl endpoint health --cluster\n"
                   "  kvctl --endpoints db1:2379,db2:2379 endpoint health -w table",
           .run = ShowHealth},
          {.name = "status",
           .summary = "Show the version, size, leader and Raft state of each endpoint",
           .text =
               "The simple format has these columns: endpoint, ID, version, storage version, db\n"
               "size, in use, percentage not in use, quota, is leader, is learner, raft term,\n"
               "raft index, raft applied index, errors, downgrade target version, downgrade\n"
               "enabled. For a shorter view with member names, use `kvctl status`.\n\n"
               "Examples:\n"
               "  kvctl endpoint status --cluster -w table",
           .run = ShowEndpointStatus},
          {.name = "hashkv",
           .summary = "Show a hash of each endpoint's key-value data",
           .text = "Members with the same data have the same hash at the same revision.\n\n"
                   "Examples:\n"
                   "  kvctl endpoint hashkv --cluster\n"
                   "  kvctl endpoint hashkv --cluster --rev 1000",
           .run = ShowHashes},
      }};
}

}  // namespace kv::kvctl
