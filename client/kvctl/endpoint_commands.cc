#include <fmt/format.h>
#include <unistd.h>

#include <chrono>
#include <cstdio>
#include <future>

#include "client/kvctl/commands.h"
#include "client/kvctl/session.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<std::vector<std::string>> EndpointsOf(const Arguments& arguments,
                                                     const Session& session) {
  if (!arguments.Bool("cluster")) return session.options().endpoints;
  absl::StatusOr<std::vector<std::string>> endpoints = session.MemberEndpoints();
  if (endpoints.ok() && endpoints->empty()) {
    return Refused(
        "no member has published a client URL; start the members with "
        "--advertise-client-urls, or list them in --endpoints",
        absl::StatusCode::kUnknown);
  }
  return endpoints;
}

// Calls `ask` for all endpoints in parallel. The results are in the order of the endpoints.
template <typename Result>
std::vector<Result> AskAll(const std::vector<std::string>& endpoints,
                           const std::function<Result(const std::string&)>& ask) {
  std::vector<std::future<Result>> asked;
  for (const std::string& endpoint : endpoints) {
    asked.push_back(std::async(std::launch::async, ask, endpoint));
  }
  std::vector<Result> results;
  for (auto& result : asked) results.push_back(result.get());
  return results;
}

// Sends a request to one endpoint. An invalid URL in the member list fails only this endpoint.
template <typename Method>
client::Answer<typename Method::Response> AskEndpoint(const Session& session,
                                                      const std::string& endpoint,
                                                      const Method& method,
                                                      const typename Method::Request& request) {
  client::Options options = session.options();
  options.endpoints = {endpoint};
  if (absl::Status status = client::Client::Check(options); !status.ok()) {
    client::Answer<typename Method::Response> answer;
    answer.status = status;
    answer.fate = client::Fate::kNotDone;
    return answer;
  }
  client::CallOptions call = session.call_options();
  call.attempt_timeout = call.timeout;  // There is no other endpoint to try.
  return session.Connect(endpoint)->CallAndWait(method, request, call);
}

std::string AlarmNames(const pb::AlarmResponse& response) {
  std::string names = "Active Alarm(s): ";
  for (const pb::AlarmMember& alarm : response.alarms()) {
    names += alarm.alarm() == pb::NOSPACE   ? "NOSPACE "
             : alarm.alarm() == pb::CORRUPT ? "CORRUPT "
                                            : "UNKNOWN ";
  }
  return names;
}

EndpointHealth AskHealth(const Session& session, const std::string& endpoint) {
  EndpointHealth health{.endpoint = endpoint, .took = {}, .error = {}};
  auto begin = std::chrono::steady_clock::now();
  pb::RangeRequest request;
  request.set_key("health");
  auto answer = AskEndpoint(session, endpoint, client::kRange, request);
  health.took = absl::FromChrono(std::chrono::steady_clock::now() - begin);
  // "Permission denied" also proves that a quorum answered.
  bool served = answer.ok() || answer.status.code() == absl::StatusCode::kPermissionDenied;
  if (!served) {
    health.error = ErrorText(answer);
    return health;
  }
  auto alarms = AskEndpoint(session, endpoint, client::kAlarmGet, pb::AlarmRequest());
  if (!alarms.ok()) {
    health.error = "Unable to fetch the alarm list";
  } else if (alarms.response.alarms_size() > 0) {
    health.error = AlarmNames(alarms.response);
  }
  health.healthy = health.error.empty();
  return health;
}

Outcome ShowHealth(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(std::vector<EndpointHealth>()));
  ASSIGN_OR_RETURN(std::vector<std::string> endpoints, EndpointsOf(arguments, session));
  std::vector<EndpointHealth> list = AskAll<EndpointHealth>(
      endpoints, [&](const std::string& endpoint) { return AskHealth(session, endpoint); });
  bool all_well = true;
  for (const EndpointHealth& health : list) {
    if (health.healthy) continue;
    all_well = false;
    if (session.style().format == Format::kSimple) {
      fmt::print(stderr, "{} is unhealthy: failed to commit proposal: {}\n", health.endpoint,
                 health.error);
    }
  }
  Print(*Show(list, session.style()));
  return all_well ? kOk : Fail(kError, "unhealthy cluster");
}

// Prints the responses of all endpoints. Failed endpoints are reported on stderr.
template <typename Item, typename Method, typename Make>
Outcome ShowAnswers(const Arguments& arguments, const Method& method,
                    const typename Method::Request& request, std::string_view what, Make make,
                    std::string* error) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(std::vector<Item>()));
  ASSIGN_OR_RETURN(std::vector<std::string> endpoints, EndpointsOf(arguments, session));
  using Answered = client::Answer<typename Method::Response>;
  std::vector<Answered> answers = AskAll<Answered>(endpoints, [&](const std::string& endpoint) {
    return AskEndpoint(session, endpoint, method, request);
  });
  std::vector<Item> list;
  for (size_t i = 0; i < answers.size(); ++i) {
    if (answers[i].ok()) {
      list.push_back(make(endpoints[i], std::move(answers[i].response)));
      continue;
    }
    *error = ErrorText(answers[i]);
    fmt::print(stderr, "Failed to get the {} of endpoint {} ({})\n", what, endpoints[i], *error);
  }
  Print(*Show(list, session.style()));
  return error->empty() ? kOk : kError;
}

Outcome ShowEndpointStatus(const Arguments& arguments) {
  std::string error;
  return ShowAnswers<EndpointStatus>(
      arguments, client::kStatus, pb::StatusRequest(), "status",
      [](const std::string& endpoint, pb::StatusResponse response) {
        return EndpointStatus{.endpoint = endpoint, .status = std::move(response)};
      },
      &error);
}

Outcome ShowHashes(const Arguments& arguments) {
  pb::HashKVRequest request;
  request.set_revision(arguments.Int("rev"));
  std::string error;
  Outcome code = ShowAnswers<EndpointHash>(
      arguments, client::kHashKV, request, "hash",
      [](const std::string& endpoint, pb::HashKVResponse response) {
        return EndpointHash{.endpoint = endpoint, .hash = std::move(response)};
      },
      &error);
  if (!error.empty()) return Fail(kError, error);
  return code;
}

}  // namespace

Command EndpointCommand() {
  return {
      .name = "endpoint",
      .group = "Cluster",
      .summary = "Shows health, status and key hash of each endpoint",
      .flags = {{.name = "cluster", .help = "use all endpoints of the member list"}},
      .children = {
          {.name = "health",
           .summary = "Checks the health of each endpoint",
           .text = "An endpoint is healthy if it answers a linearizable read, which needs a "
                   "quorum, and no "
                   "alarm is\nactive. The exit code is 1 if an endpoint is unhealthy.\n\n"
                   "Examples:\n"
                   "  kvctl endpoint health --cluster\n"
                   "  kvctl --endpoints db1:2379,db2:2379 endpoint health -w table",
           .run = ShowHealth},
          {.name = "status",
           .summary = "Shows version, size, leader and Raft state of each endpoint",
           .text = "Columns of the simple format: endpoint, ID, version, storage version, db size, "
                   "in use, "
                   "percentage not in use,\nquota, is leader, is learner, raft term, raft index, "
                   "raft applied index, errors, downgrade\ntarget version, downgrade enabled. "
                   "`kvctl status` is shorter and shows member names.\n\n"
                   "Examples:\n"
                   "  kvctl endpoint status --cluster -w table",
           .run = ShowEndpointStatus},
          {.name = "hashkv",
           .summary = "Shows a hash of all keys of each endpoint",
           .text = "Members with the same data have the same hash at the same revision.\n\n"
                   "Examples:\n"
                   "  kvctl endpoint hashkv --cluster\n"
                   "  kvctl endpoint hashkv --cluster --rev 1000",
           .flags = {{.name = "rev",
                      .type = FlagType::kInt,
                      .help = "compute the hash up to this revision (0: latest)"}},
           .run = ShowHashes},
      }};
}

}  // namespace kv::kvctl
