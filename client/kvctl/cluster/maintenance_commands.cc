#include <fmt/format.h>
#include <fmt/ranges.h>

#include <chrono>

#include "client/cpp/admin_methods.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/survey.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

Outcome ListAlarms(const Arguments& arguments) {
  if (!arguments.rest.empty()) return InvalidArgument("alarm list command accepts no arguments");
  return CallAndShow(Session::Open(arguments), client::kAlarmGet, pb::AlarmRequest());
}

Outcome DisarmAlarms(const Arguments& arguments) {
  if (!arguments.rest.empty()) return InvalidArgument("alarm disarm command accepts no arguments");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::AlarmResponse()));
  auto raised = session.Call(client::kAlarmGet, pb::AlarmRequest());
  if (!raised.ok()) return Fail(raised);
  pb::AlarmResponse disarmed;
  for (const pb::AlarmMember& alarm : raised.response.alarms()) {
    pb::AlarmRequest request;
    request.set_action(pb::AlarmRequest::DEACTIVATE);
    request.set_memberid(alarm.memberid());
    request.set_alarm(alarm.alarm());
    auto answer = session.Call(client::kAlarmChange, request);
    if (!answer.ok()) return Fail(answer);
    disarmed.mutable_alarms()->MergeFrom(answer.response.alarms());
  }
  Print(*Show(disarmed, session.style()));
  return kOk;
}

// Explains how to free space with kvd, because that is why users run defrag.
void ExplainSpace(const Session& session, const std::string& endpoint) {
  if (!session.CallAt(endpoint, client::kNodeStatus, {}).ok()) return;  // The server is not kvd.
  const auto answer = session.CallAt(endpoint, client::kStatus, {});
  if (!answer.ok()) return;
  const pb::StatusResponse& status = answer.response;
  const auto size = [](int64_t bytes) { return HumanBytes(static_cast<uint64_t>(bytes)); };
  Print(
      fmt::format("\n"
                  "kvd reclaims space automatically, so it needs no defragmentation.\n"
                  "Deleted values may remain on disk until you run `{0} erase`.\n"
                  "In use: {1}{2}, for keys, values and their old versions.\n"
                  "To recover from NOSPACE, delete keys. To find the largest prefixes, run:\n"
                  "  {0} tree --sizes --depth 2\n"
                  "Then compact the history, which cannot be undone. The latest revision is {3}.\n"
                  "  {0} compaction REVISION --physical\n"
                  "If --quota-backend-bytes triggered the alarm, finish with:\n"
                  "  {0} alarm disarm\n",
                  session.command_line(), size(status.dbsizeinuse()),
                  status.dbsizequota() > 0 ? " of " + size(status.dbsizequota()) : "",
                  status.header().revision()));
}

struct DefragArguments : Arguments {
  bool cluster = Bind(&cluster, "cluster", "use the endpoints of all cluster members");
};

Outcome Defragment(const DefragArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  std::vector<std::string> endpoints = session.options().endpoints;
  if (arguments.cluster) {
    ASSIGN_OR_RETURN(endpoints, session.MemberEndpoints());
  }
  int code = kOk;
  for (const std::string& endpoint : endpoints) {
    const auto begin = std::chrono::steady_clock::now();
    auto answer = session.CallAt(endpoint, client::kDefragment, pb::DefragmentRequest());
    const std::string took = GoDuration(absl::FromChrono(std::chrono::steady_clock::now() - begin));
    if (answer.ok()) {
      PrintResult(arguments,
                  fmt::format("Finished defragmenting etcd member[{}]. took {}\n", endpoint, took),
                  {{"endpoint", endpoint}, {"took", took}});
    } else {
      fmt::print(stderr, "Failed to defragment etcd member[{}]. took {}. ({})\n", endpoint, took,
                 ErrorText(answer));
      code = ExitCodeOf(answer.status);
    }
  }
  if (code == kOk && !endpoints.empty() && Interactive() && !WantsJson(arguments)) {
    ExplainSpace(session, endpoints.front());
  }
  return code;
}

// Connects to every member, through --endpoints or its advertised URL. The leader is listed first
// so that it erases first. Otherwise its snapshots could bring erased values back to other members.
absl::StatusOr<std::vector<MemberSurvey>> ConnectToAllMembers(const Session& session) {
  ASSIGN_OR_RETURN(const ClusterSurvey cluster, SurveyCluster(session));
  pb::MemberListRequest request;
  request.set_linearizable(true);
  const auto listed = session.Call(client::kMemberList, request);
  RETURN_IF_ERROR(StatusOf(listed));
  std::vector<MemberSurvey> members;
  for (const pb::Member& member : listed.response.members()) {
    const auto known = std::ranges::find(cluster.members, member.id(), &MemberSurvey::id);
    MemberSurvey line = known == cluster.members.end() ? MemberSurvey() : *known;
    for (const std::string& url : member.clienturls()) {
      if (line.connection != nullptr) break;
      ASSIGN_OR_RETURN(auto at_url, session.Connect(url));
      const auto status = at_url->CallAndWait(client::kStatus, {}, session.call_options());
      if (status.response.header().member_id() == member.id()) line.connection = std::move(at_url);
    }
    if (line.connection == nullptr) {
      return FailedPrecondition(
          "nothing was erased, because member {} cannot be reached; start it, or add its address "
          "to --endpoints. If it is permanently lost, see \"kvctl status\" for how to replace it",
          member.name().empty() ? fmt::format("{:x}", member.id()) : member.name());
    }
    members.insert(member.id() == cluster.leader ? members.begin() : members.end(),
                   {.connection = line.connection, .name = member.name(), .id = member.id()});
  }
  return members;
}

// Has one member erase compacted values from its disk, and shows the progress that it streams back.
absl::StatusOr<kvd::v1::EraseResponse> EraseAt(const MemberSurvey& member, absl::Duration timeout) {
  constexpr absl::Duration kWaitWarningDelay = absl::Seconds(20);
  ProgressLine line;
  kvd::v1::EraseResponse last;
  absl::Time waiting_since = absl::Now();
  const auto show = [&](kvd::v1::EraseResponse step) {
    if (step.member_id() != member.id) return Unavailable("a different member responded");
    if (step.awaited() != last.awaited()) waiting_since = absl::Now();
    last = std::move(step);
    if (last.bytes_left() > 0) {
      line.Show(fmt::format("{} is rewriting {}", member.name, HumanBytes(last.bytes_left())));
    }
    if (last.awaited().empty()) return absl::OkStatus();
    const std::string waits = fmt::format("{} is waiting for {}", member.name, last.awaited());
    line.Show(waits);
    // If there is no progress line to show a long wait, print one warning about it instead.
    if (!line.visible() && absl::Now() > waiting_since + kWaitWarningDelay) {
      Warn(waits);
      waiting_since = absl::InfiniteFuture();
    }
    return absl::OkStatus();
  };
  const auto end = member.connection->StreamAndWait(client::kErase, {}, {.timeout = timeout}, show);
  if (end.ok()) return last;
  if (absl::IsUnimplemented(end.status)) {
    return FailedPrecondition("{} cannot erase values; this command requires a kvd server",
                              member.name);
  }
  const bool waited = absl::IsDeadlineExceeded(end.status) && !last.awaited().empty();
  absl::Status error =
      FailedPrecondition("the erasure is incomplete: {}: {}", member.name,
                         waited ? "still waiting for " + last.awaited() : Text(end.status));
  if (waited) return error;
  // A member that went away or fell silent may have erased some or all of the values.
  const bool cut_off = absl::IsUnavailable(end.status) || absl::IsDeadlineExceeded(end.status);
  return cut_off ? WithOutcome(ErrorDetails::OUTCOME_UNKNOWN, error)
                 : WithTagsOf(end.status, error);
}

Outcome EraseValues(const Arguments& arguments) {
  if (!arguments.rest.empty()) {
    return InvalidArgument("erase accepts no arguments; it erases all compacted values");
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  ASSIGN_OR_RETURN(const std::vector<MemberSurvey> members, ConnectToAllMembers(session));
  // The time depends on the size of the store, so there is no default timeout.
  const absl::Duration timeout = session.TimeoutOr(absl::InfiniteDuration());
  for (const MemberSurvey& member : members) {
    ASSIGN_OR_RETURN(const kvd::v1::EraseResponse erased, EraseAt(member, timeout));
    if (erased.compacted_revision() == 0) {
      return FailedPrecondition("nothing has been compacted yet; run `kvctl compaction` first");
    }
    PrintResult(arguments,
                fmt::format("{} has erased the values that were deleted or replaced up to "
                            "revision {}.\n",
                            member.name, erased.compacted_revision()),
                {{"member", member.name}, {"revision", erased.compacted_revision()}});
    RETURN_IF_ERROR(FlushOutput());
    for (const std::string& path : erased.set_aside()) {
      Warn(fmt::format("{} has set data aside in {}, which may still contain the erased values",
                       member.name, path));
    }
  }
  return kOk;
}

Outcome ChangeVersion(const Arguments& arguments) {
  const std::string_view verb = arguments.command->name;
  auto action = pb::DowngradeRequest::VALIDATE;
  if (verb == "cancel") action = pb::DowngradeRequest::CANCEL;
  if (verb == "enable") action = pb::DowngradeRequest::ENABLE;
  pb::DowngradeRequest request;
  request.set_action(action);
  if (action != pb::DowngradeRequest::CANCEL) {
    if (arguments.rest.empty()) return InvalidArgument("TARGET_VERSION not provided");
    if (arguments.rest.size() > 1) return InvalidArgument("too many arguments");
    request.set_version(arguments.rest[0]);
  }
  return CallAndShow(Session::Open(arguments), client::kDowngrade, request,
                     [verb](const pb::DowngradeResponse& response) {
                       return Change{
                           .response = response,
                           .text = fmt::format("Downgrade {} success, cluster version {}\n", verb,
                                               response.version())};
                     });
}

Outcome MoveLeader(const Arguments& arguments) {
  if (arguments.rest.size() != 1) return InvalidArgument("move-leader command needs 1 argument");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  ASSIGN_OR_RETURN(const uint64_t target, session.MemberIdFrom(arguments));
  absl::Status error;  // The error of an endpoint that did not answer, which might be the leader.
  // Prefer the leader, because etcd followers reject MoveLeader. Keep the connection, because a
  // load balancer may route a new one to a different member.
  const client::CallOptions call{.timeout = session.call_options().timeout};
  std::unique_ptr<client::RpcClient> chosen;
  uint64_t leader = 0;
  for (const std::string& endpoint : session.options().endpoints) {
    ASSIGN_OR_RETURN(auto member, session.Connect(endpoint));
    const auto status = member->CallAndWait(client::kStatus, {}, call);
    if (!status.ok()) error = Reworded(status.status, ErrorTextWithEndpoint(status));
    if (status.response.leader() == 0) continue;
    // Skip ordinary learners, which reject MoveLeader. A standby is a learner that does serve
    // clients, and it is recognized here by the fact that it answers MemberList.
    if (status.response.islearner() && !member->CallAndWait(client::kMemberList, {}, call).ok()) {
      continue;
    }
    leader = status.response.leader();
    const bool is_leader = status.response.header().member_id() == leader;
    // kvctl falls back to a follower, which kvd allows, whereas etcdctl insists on the leader.
    if (is_leader || !Quirks().move_leader_needs_leader) chosen = std::move(member);
    if (is_leader) break;
  }
  pb::MoveLeaderRequest request;
  request.set_targetid(target);
  client::CallResult<pb::MoveLeaderResponse> answer;
  if (chosen) answer = chosen->CallAndWait(client::kMoveLeader, request, call);
  if (!chosen || Message(answer.status) == api::Error::kNotLeader.text) {
    RETURN_IF_ERROR(error);
    return InvalidArgument("no leader endpoint given at [{}]",
                           fmt::join(session.options().endpoints, " "));
  }
  if (!answer.ok()) return Fail(answer);
  if (Quirks().etcd_output && session.style().format == Format::kJson) {
    Print(GoJson(answer.response) + "\n");
    return kOk;
  }
  PrintResult(arguments, fmt::format("Leadership transferred from {:x} to {:x}\n", leader, target),
              {{"from", fmt::format("{:x}", leader)}, {"to", fmt::format("{:x}", target)}});
  // Warn if the new leader will transfer leadership again. If this call fails, as it does with
  // etcd, there is no warning.
  const auto cluster = chosen->CallAndWait(client::kClusterStatus, {}, call);
  for (const kvd::v1::MemberStatus& member : cluster.response.members()) {
    if (member.id() != target || member.yields_leadership().empty()) continue;
    Warn(fmt::format("{} will transfer leadership again, because {}", member.name(),
                     member.yields_leadership()));
  }
  return kOk;
}

}  // namespace

std::vector<Command> MaintenanceCommands() {
  return {
      {.name = "alarm",
       .summary = "List or clear alarms: NOSPACE (quota exceeded), CORRUPT (data mismatch)",
       .children = {{.name = "disarm", .summary = "Clear all alarms", .run = DisarmAlarms},
                    {.name = "list", .summary = "List all active alarms", .run = ListAlarms}}},
      {.name = "defrag",
       .summary = "No-op, for compatibility: kvd reclaims space automatically",
       .text = "This command exists so that scripts written for etcd keep working. As in etcd,\n"
               "compacted values may remain on disk; use `kvctl erase` to remove them.",
       .run = Defragment},
      {.name = "downgrade",
       .summary = "Validate, enable or cancel a downgrade (for etcd compatibility)",
       .text = "kvd only records the downgrade and shows it in `endpoint status`.",
       .children = {{.name = "cancel", .summary = "Cancel the downgrade", .run = ChangeVersion},
                    {.name = "enable",
                     .summary = "Enable a downgrade to a version",
                     .arguments = "<version>",
                     .run = ChangeVersion},
                    {.name = "validate",
                     .summary = "Check whether a downgrade to a version is allowed",
                     .arguments = "<version>",
                     .run = ChangeVersion}}},
      {.name = "erase",
       .summary = "Remove compacted values from the disks of all members",
       .text = "The members rewrite their files one at a time, and keep serving requests while\n"
               "they do. kvctl must be able to reach every member. Existing backups still\n"
               "contain the values.\n\n"
               "Examples:\n"
               "  kvctl compaction 1234\n"
               "  kvctl erase",
       .run = EraseValues},
      {.name = "move-leader",
       .summary = "Transfer leadership to another member",
       .arguments = "<member>",
       .text = "<member> is a name or an ID. If the server is etcd, or if kvctl is invoked as\n"
               "etcdctl, --endpoints must include the current leader.\n\n"
               "Examples:\n"
               "  kvctl move-leader m2\n"
               "  kvctl move-leader 8e9e05c52164694d",
       .run = MoveLeader}};
}

}  // namespace kv::kvctl
