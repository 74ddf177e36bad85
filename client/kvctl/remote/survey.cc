#include "client/kvctl/remote/survey.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <tuple>
#include <utility>

#include "absl/strings/ascii.h"
#include "client/cpp/admin_methods.h"
#include "client/kvctl/cli/suggestions.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

MemberSurvey AskMember(const Session& session, const std::string& endpoint) {
  auto connected = session.Connect(endpoint);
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
  // `waits` lists the reasons why the process is not serving clients yet.
  if (node_status.ok() && node_status.response.waits_size() > 0) {
    line.id = node_status.response.member_id();
    line.connection = *std::move(connected);
    line.node_status = std::move(node_status.response);
    return line;
  }
  if (node_status.ok() && node_status.response.has_memory()) {
    line.memory = node_status.response.memory();
  }
  absl::Status status = node_status.status;
  // Also call etcd's Status RPC, unless the endpoint has just turned out to be unreachable.
  if (status.code() != absl::StatusCode::kUnavailable) {
    auto answer = member.CallAndWait(client::kStatus, pb::StatusRequest(), call);
    status = answer.status;
    if (answer.ok()) {
      line.id = answer.response.header().member_id();
      if (line.version.empty()) line.version = answer.response.version();
      line.connection = *std::move(connected);
      line.status = std::move(answer.response);
    }
  }
  if (!status.ok()) line.error = client::WhyUnreachable(status).value_or(Text(status));
  return line;
}

// Sets the highest reported commit index, and the leader named by the members in the highest term.
void FindLeaderAndCommitIndex(ClusterSurvey& cluster) {
  cluster.commit_index = 0;
  uint64_t term = 0;
  for (const MemberSurvey& line : cluster.members) {
    if (!line.status || !line.error.empty()) continue;
    cluster.commit_index = std::max(cluster.commit_index, line.status->raftindex());
    if (line.status->raftterm() < term) continue;
    if (line.status->raftterm() > term) cluster.leader = 0;
    term = line.status->raftterm();
    if (line.status->leader() != 0) cluster.leader = line.status->leader();
  }
}

// Sets `cluster.diagnosis` from the ClusterStatus RPC, asking the leader first. A response without
// events comes from a process that is not a member, so in that case the next endpoint is asked too.
void AskForDiagnosis(const Session& session, ClusterSurvey& cluster) {
  // Allow at least 4 s, because the server waits up to 3 s for members that hang.
  const absl::Duration timeout = std::max(session.call_options().timeout, absl::Seconds(4));
  std::vector<MemberSurvey> lines = cluster.members;
  std::erase_if(lines, [](const MemberSurvey& line) { return !line.status; });
  if (lines.empty()) return;
  // If the endpoints belong to several clusters, use the cluster of the first endpoint.
  const uint64_t cluster_id = lines.front().status->header().cluster_id();
  const auto leader_first = [&](const auto& line) { return line.id != cluster.leader; };
  std::ranges::sort(lines, {}, leader_first);
  for (const MemberSurvey& line : lines) {
    if (line.status->header().cluster_id() != cluster_id) continue;
    auto answer = line.connection->CallAndWait(client::kClusterStatus, {}, {.timeout = timeout});
    const bool has_events = answer.response.events_size() > 0;
    // Skip etcd, which lacks this RPC. Replace an earlier response only with one that has events.
    if (absl::IsUnimplemented(answer.status) || (cluster.diagnosis.ok() && !has_events)) continue;
    cluster.diagnosis = std::move(answer.response);
    if (!answer.ok()) cluster.diagnosis = StatusOf(answer);
    if (has_events) return;
  }
}

// Returns the member list as a ClusterStatusResponse, without the members' roles and states.
absl::StatusOr<kvd::v1::ClusterStatusResponse> AskForMemberList(const Session& session) {
  client::CallOptions call = session.call_options();
  call.timeout = std::min(call.timeout, 2 * session.options().dial_timeout);
  // Don't look for the cause of a failure, because Session::WhyNoLeader would start another survey.
  call.diagnose = false;
  const auto answer = session.Connect()->CallAndWait(client::kMemberList, {}, call);
  if (!answer.ok()) return WithTagsOf(answer.status, absl::UnavailableError(ErrorText(answer)));
  kvd::v1::ClusterStatusResponse list;
  list.set_cluster_id(answer.response.header().cluster_id());
  for (const pb::Member& listed : answer.response.members()) {
    kvd::v1::MemberStatus& member = *list.add_members();
    member.set_id(listed.id());
    member.set_name(listed.name());
    member.set_voter(!listed.islearner());
    *member.mutable_client_urls() = listed.clienturls();
  }
  return list;
}

// Converts a member's report to the response that its Maintenance.Status would give.
pb::StatusResponse AsStatusResponse(const kvd::v1::MemberStatus& member) {
  pb::StatusResponse status;
  status.mutable_header()->set_revision(member.revision());
  status.set_leader(member.leader_id());
  status.set_islearner(member.role() == kvd::v1::MemberStatus::LEARNER);
  status.set_raftterm(member.term());
  status.set_raftindex(member.commit_index());
  status.set_raftappliedindex(member.applied_index());
  status.set_dbsize(static_cast<int64_t>(member.data_bytes()));
  status.set_dbsizeinuse(status.dbsize());
  if (member.leader_id() == 0) status.add_errors(std::string(api::Error::kNoLeader.text));
  if (const int at = member.disk_hang_warning();
      member.has_disk_hang_warning() && at >= 0 && at < member.warnings_size()) {
    status.add_errors(member.warnings(at));
  }
  if (!member.disk_health().damage().empty()) status.add_errors("disk corruption");
  for (const kvd::v1::Alarm& alarm : member.alarms()) {
    status.add_errors(fmt::format("memberID:{} alarm:{}", alarm.member_id(), alarm.type()));
  }
  return status;
}

// Removes the entry for `member` from `lines` and returns it, or an empty entry if there is none.
MemberSurvey TakeLineOf(const kvd::v1::MemberStatus& member, std::vector<MemberSurvey>& lines) {
  auto found = std::ranges::find(lines, member.id(), &MemberSurvey::id);
  // An endpoint that did not answer has no member ID, so match it by its address.
  if (found == lines.end()) {
    found = std::ranges::find_if(lines, [&](const MemberSurvey& line) {
      return !line.status &&
             std::ranges::count(member.client_urls(), Address(line.endpoint), Address) > 0;
    });
  }
  if (found == lines.end()) return {};
  MemberSurvey line = std::move(*found);
  lines.erase(found);
  return line;
}

// Adds the details in `member`, an entry of the cluster status or the member list, to `line`.
MemberSurvey WithReport(MemberSurvey line, const kvd::v1::MemberStatus& member) {
  line.name = member.name();
  line.id = member.id();
  line.standby = member.standby();
  // Only entries of the cluster status have a role.
  const bool reported = member.role() != kvd::v1::MemberStatus::ROLE_UNSPECIFIED;
  if (reported && member.role() != kvd::v1::MemberStatus::DOWN && !line.node_status) {
    // Replace the status that the endpoint itself sent earlier. Its indexes are older by now, and
    // would look like replication lag.
    pb::StatusResponse status = AsStatusResponse(member);
    if (line.status) *status.mutable_errors() = line.status->errors();
    line.status = std::move(status);
    line.version = member.version();
    line.memory = member.memory();
  } else if (line.endpoint.empty()) {
    line.asked = reported;
    line.error = reported ? member.error() : "not checked; add it to --endpoints";
  }
  return line;
}

}  // namespace

ClusterSurvey SurveyEndpoints(const Session& session) {
  ClusterSurvey cluster;
  std::set<uint64_t> seen;
  const auto ask = [&](const std::string& url) { return AskMember(session, url); };
  std::vector<MemberSurvey> answers = AskAll(session.options().endpoints, ask);
  for (MemberSurvey& line : answers) {
    // Skip a member that has already answered at another endpoint.
    if (line.status && !seen.insert(line.id).second) continue;
    cluster.members.push_back(std::move(line));
  }
  cluster.any_status = !seen.empty();
  FindLeaderAndCommitIndex(cluster);
  return cluster;
}

absl::StatusOr<ClusterSurvey> CompleteSurvey(const Session& session, ClusterSurvey cluster) {
  const auto not_serving = [](const MemberSurvey& line) { return line.node_status.has_value(); };
  if (!cluster.any_status && std::ranges::any_of(cluster.members, not_serving)) return cluster;
  AskForDiagnosis(session, cluster);
  const auto list = cluster.diagnosis.ok() ? cluster.diagnosis : AskForMemberList(session);
  if (!list.ok() && cluster.any_status) return cluster;
  RETURN_IF_ERROR(list.status());
  std::vector<MemberSurvey> lines = std::exchange(cluster.members, {});
  for (const kvd::v1::MemberStatus& member : list->members()) {
    if (member.voter()) ++cluster.voters;
    cluster.members.push_back(WithReport(TakeLineOf(member, lines), member));
  }
  std::ranges::sort(cluster.members, {}, [](auto& line) { return std::tie(line.name, line.id); });
  // Append the endpoints that matched no member.
  for (MemberSurvey& line : lines) {
    if (line.status) {
      const uint64_t id = line.status->header().cluster_id();
      line.error = "not in the member list";
      if (id != list->cluster_id()) {
        line.error += fmt::format("; it belongs to another cluster, {:x}", id);
      }
    }
    cluster.members.push_back(std::move(line));
  }
  FindLeaderAndCommitIndex(cluster);
  return cluster;
}

absl::StatusOr<ClusterSurvey> SurveyCluster(const Session& session) {
  return CompleteSurvey(session, SurveyEndpoints(session));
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

std::string Role(const MemberSurvey& line) {
  if (line.node_status) return StateOf(*line.node_status);
  if (!line.status) return line.asked ? "down" : "unknown";
  if (line.id == line.status->leader()) return "leader";
  if (line.standby) return "standby";
  return line.status->islearner() ? "learner" : "follower";
}

std::string StateOf(const kvd::v1::NodeStatusResponse& node_status) {
  std::string name = kvd::v1::State_Name(node_status.state());
  constexpr std::string_view kPrefix = "STATE_";
  if (name.starts_with(kPrefix)) name.erase(0, kPrefix.size());
  return name.empty() ? "?" : name;
}

std::string WaitReasons(const kvd::v1::NodeStatusResponse& node_status) {
  std::string text;
  for (const std::string& wait : node_status.waits()) text += (text.empty() ? "" : "; ") + wait;
  const bool halted = node_status.state() == kvd::v1::STATE_HALTED;
  return text.empty() || halted ? text : "waiting for: " + text;
}

uint64_t Lag(const ClusterSurvey& cluster, const pb::StatusResponse& status) {
  uint64_t applied = status.raftappliedindex();
  return cluster.commit_index > applied ? cluster.commit_index - applied : 0;
}

std::string Address(std::string endpoint) {
  for (std::string_view scheme : {"http://", "https://"}) {
    if (endpoint.starts_with(scheme)) endpoint.erase(0, scheme.size());
  }
  return endpoint;
}

std::string Errors(const MemberSurvey& line) {
  std::string text = line.node_status ? WaitReasons(*line.node_status) : line.error;
  if (line.status) {
    for (const std::string& error : line.status->errors()) {
      text += (text.empty() ? "" : ", ") + error;
    }
  }
  return WithClusterFlags(text);
}

}  // namespace kv::kvctl
