// Commands for a cluster that lost its quorum or its disks: recover plan, cluster forget.
#include <fmt/format.h>

#include <algorithm>
#include <tuple>
#include <utility>

#include "client/admin_methods.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "client/kvctl/output/table.h"
#include "client/kvctl/remote/survey.h"

namespace kv::kvctl {
namespace {

using kvd::v1::RecoverPlanResponse;
using Planned = client::Answer<RecoverPlanResponse>;

const Row kPlanHead = {"name",      "state",    "cluster", "member", "last entry",
                       "committed", "revision", "time",    ""};
constexpr size_t kPlanLeft = 4;
// Leaves a margin over the server's own timeouts: 4 s for its peers, and 10 s for the backup.
constexpr absl::Duration kPlanTimeout = absl::Seconds(21);

std::string IdOrDash(uint64_t id) { return id == 0 ? "-" : fmt::format("{:x}", id); }

// Appends the log columns and the remark to `row`, which has name, state, cluster and member.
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
                status.log(), process.error() + WaitsOf(status)));
  }
  for (const RecoverPlanResponse::Backup& backup : plan.backups()) {
    rows.push_back(WithLog(
        {"backup", backup.has_log() ? "found" : "not read", IdOrDash(backup.cluster_id()), "-"},
        backup.log(), backup.url()));
  }
  std::string text = Columns(kPlanHead, rows, kPlanLeft) + "\n" + plan.verdict() + "\n";
  for (const std::string& source : plan.not_asked()) text += "could not ask: " + source + "\n";
  if (!plan.loss().empty()) text += "lost at worst: " + plan.loss() + "\n";
  if (!plan.steps().empty()) text += "\nnext:\n";
  for (const std::string& step : plan.steps()) text += "  " + step + "\n";
  return text;
}

// Asks all endpoints for a plan, because each may reach different processes. Then it sends all
// their findings to one endpoint, and returns the merged plan.
Planned AskForPlan(const Session& session, absl::Duration timeout) {
  const auto ask = [&](const std::string& endpoint,
                       const kvd::v1::RecoverPlanRequest& request = {}) {
    return session.CallAt(endpoint, client::kRecoverPlan, request, timeout);
  };
  const std::vector<std::string>& endpoints = session.options().endpoints;
  const std::vector<Planned> plans = AskAll(endpoints, ask);
  // Prefer an endpoint that can read the backup, because its plan restores on its own machine.
  const auto best = std::ranges::max_element(plans, {}, [&](const Planned& planned) {
    std::pair<uint64_t, uint64_t> newest;
    for (const auto& process : planned.response.processes()) {
      const kvd::v1::Log& log = process.node_status().log();
      newest = std::max(newest, {log.last_term(), log.last_index()});
    }
    const auto backups =
        std::ranges::count_if(planned.response.backups(), &RecoverPlanResponse::Backup::has_log);
    return std::tuple(planned.ok(), backups, newest);
  });
  if (plans.size() == 1 || best->response.processes().empty()) return *best;
  kvd::v1::RecoverPlanRequest all;
  *all.add_processes() = best->response.processes(0);
  *all.mutable_backups() = best->response.backups();
  for (size_t i = 0; i < plans.size(); ++i) {
    all.mutable_processes()->MergeFrom(plans[i].response.processes());
    all.mutable_backups()->MergeFrom(plans[i].response.backups());
    if (plans[i].ok()) continue;
    RecoverPlanResponse::Process& silent = *all.add_processes();
    silent.set_name(endpoints[i]);
    silent.set_error(client::WhyUnreachable(plans[i].status).value_or(Text(plans[i].status)));
  }
  return ask(endpoints[static_cast<size_t>(best - plans.begin())], all);
}

Outcome ShowPlan(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  Planned planned = AskForPlan(session, session.TimeoutOr(kPlanTimeout));
  if (!planned.ok()) return absl::Status(planned.status.code(), ErrorText(planned));
  for (auto& process : *planned.response.mutable_processes()) process.clear_report();
  for (auto& backup : *planned.response.mutable_backups()) backup.clear_ancestors();
  Print(WantsJson(arguments) ? JsonLineOf(planned.response) : PlanText(planned.response));
  return kOk;
}

Outcome ForgetCluster(const Arguments& arguments) {
  const std::string& text = arguments.rest[0];
  const auto id = ParseNumber<uint64_t>(text, 16);
  if (!id) return InvalidArgument("bad cluster ID arg ({}), expecting ID in Hex", text);
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.Confirm(fmt::format("Give up cluster {:x} and all its data", *id)));
  kvd::v1::ForgetClusterRequest request;
  request.set_cluster_id(*id);
  auto answer = session.Call(client::kForgetCluster, request);
  if (!answer.ok()) return Fail(answer);
  PrintResult(
      arguments,
      fmt::format("Cluster {:x} is forgotten. The processes now form or join a new cluster\n", *id),
      {{"cluster_id", fmt::format("{:x}", *id)}});
  return kOk;
}

}  // namespace

std::vector<Command> RecoveryCommands() {
  return {
      {.name = "recover",
       .summary = "Shows how to recover a cluster that lost its quorum or its disks",
       .children = {{.name = "plan",
                     .summary = "Shows where the newest data is, what may be lost, and the "
                                "next step",
                     .text = "Works without a quorum: each endpoint asks all processes that it "
                             "knows, and reads the continuous backup.\n"
                             "Name every endpoint that you can reach. Changes nothing.\nIf kvd "
                             "runs with --auth-root-password-file, it needs "
                             "the password of root.\n\n"
                             "Examples:\n"
                             "  kvctl recover plan\n"
                             "  kvctl --user root --password-file root.password recover plan\n"
                             "  kubectl -n kvd exec kvd-0 -- kvctl recover plan",
                     .run = CheckingUsage(ShowPlan)}}},
      {.name = "cluster",
       .summary = "Gives up a cluster whose disks are all lost",
       .children = {
           {.name = "forget",
            .summary = "Lets empty disks form a new cluster after all disks of the old one "
                       "were lost",
            .arguments = "<cluster id>",
            .text = "Run it on the machine of one of the processes. It is refused if any of "
                    "them has data. The data of\nthe old cluster is lost. If a disk of the "
                    "old cluster returns, its member halts and keeps its data.\n"
                    "At such a member, this command ends the process. Its next start puts the data "
                    "aside and joins the new cluster.\n"
                    "If kvd runs with --auth-root-password-file, add --user root.\n\n"
                    "Example:\n"
                    "  kubectl -n kvd exec kvd-0 -- kvctl cluster forget 1f2e3d4c5b6a7988",
            .run = CheckingUsage(ForgetCluster)}}}};
}

}  // namespace kv::kvctl
