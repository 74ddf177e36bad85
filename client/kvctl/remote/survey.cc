#include "client/kvctl/remote/survey.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <tuple>
#include <utility>

#include "absl/strings/ascii.h"
#include "client/admin_methods.h"

namespace kv::kvctl {
namespace {

MemberSurvey AskMember(const Session& session, const std::string& endpoint) {
  const auto connected = session.Connect(endpoint);
  if (!connected.ok()) return {.endpoint = endpoint, .error = Text(connected.status())};
  client::RpcClient& member = **connected;
  MemberSurvey line{.endpoint = endpoint};
  client::CallOptions call = session.call_options();
  // Use a short timeout, so that a member that is down does not delay the survey.
  call.timeout = std::min(call.timeout, session.options().dial_timeout + absl::Seconds(1));
  // Try NodeStatus first, because kvd answers it even when it serves no clients. etcd lacks it.
  auto node_status = member.CallAndWait(client::kNodeStatus, kvd::v1::NodeStatusRequest(), call);
  line.name = node_status.response.name();
  line.version = node_status.response.version();
  line.warnings.assign(node_status.response.warnings().begin(),
                       node_status.response.warnings().end());
  if (node_status.ok() && node_status.response.waits_size() > 0) {
    line.id = node_status.response.member_id();
    line.node_status = std::move(node_status.response);
    return line;
  }
  if (node_status.ok() && node_status.response.has_memory()) {
    line.memory = node_status.response.memory();
  }
  absl::Status status = node_status.status;
  if (status.code() != absl::StatusCode::kUnavailable) {
    auto answer = member.CallAndWait(client::kStatus, pb::StatusRequest(), call);
    status = answer.status;
    if (answer.ok()) {
      line.id = answer.response.header().member_id();
      if (line.version.empty()) line.version = answer.response.version();
      line.status = std::move(answer.response);
    }
  }
  if (!status.ok()) line.error = client::WhyUnreachable(status).value_or(Text(status));
  return line;
}

class Surveyor {
 public:
  explicit Surveyor(const Session& session) : session_(session) {}

  absl::StatusOr<ClusterSurvey> Take() {
    AskEndpoints(session_.options().endpoints);
    if (!AnyServes() &&
        std::ranges::any_of(lines_, [](auto& l) { return l.node_status.has_value(); })) {
      return Assemble(pb::MemberListResponse(), /*known=*/false);
    }
    auto members = session_.Connect()->CallAndWait(client::kMemberList, pb::MemberListRequest(),
                                                   MemberListOptions());
    std::vector<std::string> more;
    for (const pb::Member& member : members.response.members()) {
      if (Seen(member.id()) != nullptr) continue;
      for (const std::string& url : session_.EndpointsOf(member)) more.push_back(url);
    }
    AskEndpoints(more);
    if (!AnyServes() && !members.ok()) {
      return absl::UnavailableError(ErrorText(members));
    }
    return Assemble(members.response, members.ok());
  }

 private:
  client::CallOptions MemberListOptions() const {
    client::CallOptions call = session_.call_options();
    call.timeout = std::min(call.timeout, 2 * session_.options().dial_timeout);
    call.diagnose = false;  // The diagnosis would call SurveyCluster recursively.
    return call;
  }

  bool AnyServes() const {
    return std::ranges::any_of(lines_, [](auto& line) { return line.status.has_value(); });
  }

  // Queries the endpoints that were not asked yet, and adds the results to `lines_`.
  void AskEndpoints(std::vector<std::string> endpoints) {
    std::erase_if(endpoints, [this](auto& url) { return !asked_.insert(Address(url)).second; });
    for (MemberSurvey& line :
         AskAll(endpoints, [this](const std::string& url) { return AskMember(session_, url); })) {
      // Skip a member that has already answered at another endpoint.
      if (line.status && Seen(line.id) != nullptr) continue;
      lines_.push_back(std::move(line));
    }
  }

  MemberSurvey* Seen(uint64_t id) {
    for (MemberSurvey& line : lines_) {
      if (line.status && line.id == id) return &line;
    }
    return nullptr;
  }

  ClusterSurvey Assemble(const pb::MemberListResponse& members, bool known) {
    ClusterSurvey cluster;
    cluster.any_status = AnyServes();
    std::set<std::string> used;
    for (const pb::Member& member : members.members()) {
      MemberSurvey line{.name = member.name(), .id = member.id()};
      if (!member.islearner()) ++cluster.voters;
      if (MemberSurvey* seen = Seen(member.id())) {
        line.endpoint = seen->endpoint;
        line.status = seen->status;
        line.version = seen->version;
        line.memory = seen->memory;
        line.warnings = seen->warnings;
      } else {
        for (const std::string& url : member.clienturls()) {
          for (const MemberSurvey& tried : lines_) {
            if (Address(tried.endpoint) != Address(url)) continue;
            line.endpoint = tried.endpoint;
            line.node_status = tried.node_status;
            if (tried.node_status) line.version = tried.version;
            line.warnings = tried.warnings;
            line.error = tried.status ? "another member answers at this address" : tried.error;
          }
        }
        if (line.endpoint.empty()) line.error = "has published no client URL";
      }
      used.insert(Address(line.endpoint));
      cluster.members.push_back(std::move(line));
    }
    std::sort(cluster.members.begin(), cluster.members.end(),
              [](const MemberSurvey& a, const MemberSurvey& b) {
                return std::tie(a.name, a.id) < std::tie(b.name, b.id);
              });
    for (MemberSurvey& line : lines_) {
      if (used.contains(Address(line.endpoint))) continue;
      if (known && line.status) {
        const uint64_t id = line.status->header().cluster_id();
        line.error = "not in the member list";
        if (id != members.header().cluster_id())
          line.error += fmt::format("; it belongs to another cluster, {:x}", id);
      }
      cluster.members.push_back(line);
    }
    uint64_t term = 0;
    for (const MemberSurvey& line : cluster.members) {
      if (!line.status || line.status->raftterm() < term) continue;
      if (line.status->raftterm() > term) cluster.leader = 0;
      term = line.status->raftterm();
      if (line.status->leader() != 0) cluster.leader = line.status->leader();
    }
    for (const MemberSurvey& line : cluster.members) {
      if (line.status && (line.id == cluster.leader || cluster.leader == 0)) {
        cluster.leader_index = std::max(cluster.leader_index, line.status->raftindex());
      }
    }
    return cluster;
  }

  const Session& session_;
  std::set<std::string> asked_;  // Addresses of all endpoints asked so far.
  std::vector<MemberSurvey> lines_;
};

}  // namespace

absl::StatusOr<ClusterSurvey> SurveyCluster(const Session& session) {
  return Surveyor(session).Take();
}

absl::StatusOr<kvd::v1::ClusterStatusResponse> AskForDiagnosis(const Session& session,
                                                               const ClusterSurvey& cluster) {
  std::vector<MemberSurvey> members = cluster.members;
  std::ranges::sort(members, {}, [&](const auto& line) { return line.id != cluster.leader; });
  absl::StatusOr<kvd::v1::ClusterStatusResponse> best = absl::UnimplementedError(
      "no endpoint is a member of kvd that serves clients; see `kvctl status`");
  for (const MemberSurvey& line : members) {
    if (!line.status || !line.memory) continue;
    auto answer = session.CallAt(line.endpoint, client::kClusterStatus, {});
    if (answer.ok() && answer.response.events_size() > 0) return std::move(answer.response);
    if (best.ok()) continue;
    best = std::move(answer.response);
    if (!answer.ok()) best = StatusOf(answer);
  }
  return best;
}

std::string EventLines(const kvd::v1::ClusterStatusResponse& status, int count) {
  std::string lines;
  for (int i = std::max(0, status.events_size() - count); i < status.events_size(); ++i) {
    const kvd::v1::ClusterEvent& event = status.events(i);
    lines +=
        fmt::format("{}  {:10}  {}: {}\n",
                    absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", absl::FromUnixMillis(event.time_ms()),
                                     absl::UTCTimeZone()),
                    absl::AsciiStrToLower(kvd::v1::ClusterEvent::Kind_Name(event.kind())),
                    event.summary(), event.reason());
  }
  return lines;
}

std::string_view Role(const pb::StatusResponse& status) {
  if (status.header().member_id() == status.leader()) return "leader";
  return status.islearner() ? "learner" : "follower";
}

std::string StateOf(const kvd::v1::NodeStatusResponse& node_status) {
  std::string name = kvd::v1::State_Name(node_status.state());
  constexpr std::string_view kPrefix = "STATE_";
  if (name.starts_with(kPrefix)) name.erase(0, kPrefix.size());
  return name.empty() ? "?" : name;
}

std::string WaitsOf(const kvd::v1::NodeStatusResponse& node_status) {
  std::string text;
  for (const std::string& wait : node_status.waits()) text += (text.empty() ? "" : "; ") + wait;
  const bool halted = node_status.state() == kvd::v1::STATE_HALTED;
  return text.empty() || halted ? text : "waits for: " + text;
}

uint64_t Lag(const ClusterSurvey& cluster, const pb::StatusResponse& status) {
  uint64_t applied = status.raftappliedindex();
  return cluster.leader_index > applied ? cluster.leader_index - applied : 0;
}

std::string Address(std::string endpoint) {
  for (std::string_view scheme : {"http://", "https://"}) {
    if (endpoint.starts_with(scheme)) endpoint.erase(0, scheme.size());
  }
  return endpoint;
}

std::string Errors(const MemberSurvey& line) {
  std::string text = line.node_status ? WaitsOf(*line.node_status) : line.error;
  if (line.status) {
    for (const std::string& error : line.status->errors()) {
      text += (text.empty() ? "" : ", ") + error;
    }
  }
  return text;
}

}  // namespace kv::kvctl
