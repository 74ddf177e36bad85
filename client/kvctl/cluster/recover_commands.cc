// The commands `kvctl recover plan|forget`, for a cluster that has lost its quorum or its disks.
#include <fmt/format.h>

#include <algorithm>
#include <tuple>
#include <utility>

#include "client/cpp/admin_methods.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/cluster/recovery_plan.h"
#include "client/kvctl/output/table.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/survey.h"

namespace kv::kvctl {
namespace {

using kvd::v1::RecoverPlanResponse;

const Row kPlanHead = {"name",      "state",    "cluster", "member", "last entry",
                       "committed", "revision", "time",    ""};
constexpr size_t kLeftAlignedPlanColumns = 4;
// Leaves a margin over the server's own timeouts: 4 s for its peers, and 10 s for the backup.
constexpr absl::Duration kPlanTimeout = absl::Seconds(21);

std::string IdOrDash(uint64_t id) { return id == 0 ? "-" : fmt::format("{:x}", id); }

// Appends the log columns and the remark to `row`, which already has its first four columns.
Row WithLog(Row row, const kvd::v1::Log& log, const std::string& remark) {
  if (log.last_index() != 0) {
    row.push_back(fmt::format("{} of term {}", log.last_index(), log.last_term()));
    row.push_back(std::to_string(log.commit_index()));
    if (log.revision() != 0) row.push_back(std::to_string(log.revision()));
    if (log.time_ms() != 0) {
      row.push_back(absl::FormatTime("%Y-%m-%dT%H:%M:%E3SZ", absl::FromUnixMillis(log.time_ms()),
                                     absl::UTCTimeZone()));
    }
  }
  row.resize(kPlanHead.size() - 1, "-");
  row.push_back(remark);
  return row;
}

std::string PlanText(const RecoverPlanResponse& plan) {
  std::vector<Row> rows;
  for (const RecoverPlanResponse::Process& process : plan.processes()) {
    const kvd::v1::NodeStatusResponse& status = process.node_status();
    rows.push_back(
        WithLog({process.name(), process.has_node_status() ? StateOf(status) : "no answer",
                 IdOrDash(status.cluster_id()), IdOrDash(status.member_id())},
                status.log(), WithClusterFlags(process.error() + WaitReasons(status))));
  }
  for (const RecoverPlanResponse::Backup& backup : plan.backups()) {
    rows.push_back(WithLog(
        {"backup", backup.has_log() ? "found" : "not read", IdOrDash(backup.cluster_id()), "-"},
        backup.log(), backup.url()));
  }
  std::string text =
      Columns(kPlanHead, rows, kLeftAlignedPlanColumns) + "\n" + plan.verdict() + "\n";
  for (const std::string& source : plan.not_asked()) text += "could not query: " + source + "\n";
  if (!plan.loss().empty()) text += "worst-case data loss: " + plan.loss() + "\n";
  if (!plan.steps().empty()) text += "\nnext:\n";
  for (const std::string& step : plan.steps()) text += "  " + step + "\n";
  return text;
}

// What one endpoint knows about the kvd processes and backups. `facts` is empty unless `status` is
// OK.
struct EndpointFindings {
  std::string endpoint;
  absl::Status status;
  recovery::Facts facts;
};

// Chooses the endpoint that the plan's suggested commands will use. Endpoints rank first by whether
// they answered, then by how many backups they can read (a restore needs one), then by the newest
// Raft log they see.
const EndpointFindings& BestEndpoint(const std::vector<EndpointFindings>& all) {
  return *std::ranges::max_element(all, {}, [](const EndpointFindings& findings) {
    const recovery::Facts& facts = findings.facts;
    std::pair<uint64_t, uint64_t> newest;
    for (const recovery::Process& process : facts.processes()) {
      const kvd::v1::Log& log = process.node_status().log();
      newest = std::max(newest, {log.last_term(), log.last_index()});
    }
    const auto backups = std::ranges::count_if(facts.backups(), &recovery::Backup::has_log);
    return std::tuple(!facts.processes().empty(), backups, newest);
  });
}

// Extends the best endpoint's facts, `merged`, with the processes and backups of all endpoints. The
// result can contain duplicates. A failed endpoint is listed as a process that did not answer.
recovery::Facts MergeFindings(recovery::Facts merged, const std::vector<EndpointFindings>& all) {
  // Keep only the best endpoint's own process, which must stay first. The loop adds the rest again.
  merged.mutable_processes()->DeleteSubrange(1, merged.processes_size() - 1);
  for (const EndpointFindings& findings : all) {
    merged.mutable_processes()->MergeFrom(findings.facts.processes());
    merged.mutable_backups()->MergeFrom(findings.facts.backups());
    if (findings.status.ok()) continue;
    auto& silent = *merged.add_processes();
    silent.set_name(findings.endpoint);
    silent.set_error(client::WhyUnreachable(findings.status).value_or(Text(findings.status)));
  }
  return merged;
}

// Converts a plan and its facts to the message that kvctl prints.
RecoverPlanResponse PlanOutput(const recovery::Facts& facts, const RecoveryPlan& plan) {
  RecoverPlanResponse output;
  for (const recovery::Process& process : facts.processes()) {
    RecoverPlanResponse::Process& row = *output.add_processes();
    row.set_name(process.name());
    *row.mutable_peer_urls() = process.peer_urls();
    row.set_error(process.error());
    if (!process.has_node_status()) continue;
    *row.mutable_node_status() = process.node_status();
    row.mutable_node_status()->clear_recovery();
  }
  // The first process is the endpoint itself. Use its fuller status from `facts.self()`, which also
  // says what it is waiting for.
  *output.mutable_processes(0)->mutable_node_status() = facts.self();
  for (const recovery::Backup& backup : facts.backups()) {
    RecoverPlanResponse::Backup& row = *output.add_backups();
    row.set_url(backup.url());
    row.set_key_file(backup.key_file());
    row.set_cluster_id(backup.cluster_id());
    if (backup.has_log()) *row.mutable_log() = backup.log();
    row.set_error(backup.error());
    row.set_complete(backup.complete());
    row.set_foreign(backup.foreign());
    row.set_continued_by(backup.continued_by());
    row.set_restored_from(backup.restored_from());
    row.set_restored_revision(backup.restored_revision());
  }
  output.set_verdict(plan.verdict);
  output.set_loss(plan.loss);
  output.mutable_not_asked()->Assign(plan.not_asked.begin(), plan.not_asked.end());
  output.mutable_steps()->Assign(plan.steps.begin(), plan.steps.end());
  output.set_survivor(plan.survivor);
  output.set_cluster_id(plan.cluster_id);
  return output;
}

// Asks all endpoints, because each may reach different processes and backups.
absl::StatusOr<RecoverPlanResponse> BuildRecoveryPlan(const Session& session,
                                                      absl::Duration timeout) {
  const std::vector<EndpointFindings> all =
      AskAll(session.options().endpoints, [&](const std::string& endpoint) {
        const auto answer = session.CallAt(endpoint, client::kRecoveryFacts, {}, timeout);
        return EndpointFindings{endpoint, answer.status, answer.response};
      });
  const EndpointFindings& best = BestEndpoint(all);
  if (best.facts.processes().empty()) {
    const absl::Status error =
        best.status.ok() ? absl::UnknownError("the response lists no process") : best.status;
    return Annotate(error, "{}", ErrorText(error, client::WriteOutcome::kNotDone, best.endpoint));
  }
  const recovery::Facts facts = WithoutDuplicates(MergeFindings(best.facts, all));
  return PlanOutput(facts, PlanRecovery(facts));
}

Outcome ShowPlan(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  ASSIGN_OR_RETURN(RecoverPlanResponse plan,
                   BuildRecoveryPlan(session, session.TimeoutOr(kPlanTimeout)));
  plan.set_verdict(WithClusterFlags(plan.verdict()));
  for (std::string& step : *plan.mutable_steps()) step = WithClusterFlags(step);
  Print(WantsJson(arguments) ? JsonLineOf(plan) : PlanText(plan));
  return kOk;
}

Outcome ForgetCluster(const Arguments& arguments) {
  const std::string& text = arguments.rest[0];
  const auto id = ParseNumber<uint64_t>(text, 16);
  if (!id) return InvalidArgument("bad cluster ID arg ({}), expecting ID in Hex", text);
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.Confirm(fmt::format("Abandon cluster {:x} and all its data", *id)));
  kvd::v1::ForgetClusterRequest request;
  request.set_cluster_id(*id);
  auto answer = session.Call(client::kForgetCluster, request);
  if (!answer.ok()) return Fail(answer);
  PrintResult(
      arguments,
      fmt::format(
          "Cluster {:x} is forgotten. The processes will now bootstrap or join a new cluster\n",
          *id),
      {{"cluster_id", fmt::format("{:x}", *id)}});
  return kOk;
}

}  // namespace

std::vector<Command> RecoveryCommands() {
  const Command plan{
      .name = "plan",
      .summary = "Show where the newest data is, what may be lost, and how to recover",
      .text =
          "This command is read-only and works without a quorum. List every endpoint that\n"
          "you can reach, because each one queries only the kvd processes that it knows\n"
          "about. Each endpoint also reads the continuous backup. If kvd runs with\n"
          "--auth-root-password-file, the root password is required.\n\n"
          "Examples:\n"
          "  kvctl recover plan\n"
          "  kvctl --user root --password-file root.password recover plan\n"
          "  kubectl -n kvd exec kvd-0 -- kvctl recover plan",
      .run = WithUsageCheck(ShowPlan)};
  const Command forget{
      .name = "forget",
      .summary = "Allow a new cluster to bootstrap after all of the old one's disks are lost",
      .arguments = "<cluster id>",
      .text =
          "Run this command on the same machine as one of the kvd processes. It fails if any\n"
          "process still has data. The new cluster starts without the old cluster's data unless\n"
          "you restore a backup. If kvd runs with --auth-root-password-file, add --user root.\n\n"
          "If a member starts with a disk from the old cluster, it halts and leaves the\n"
          "data intact. Running this command against that member stops the process. On its\n"
          "next start, it moves the data aside and joins the new cluster.\n\n"
          "Example:\n"
          "  kubectl -n kvd exec kvd-0 -- kvctl recover forget 1f2e3d4c5b6a7988",
      .run = WithUsageCheck(ForgetCluster)};
  return {{.name = "recover",
           .summary = "Recover a cluster that has lost its quorum or its disks",
           .children = {plan, forget}}};
}

}  // namespace kv::kvctl
