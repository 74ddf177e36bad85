// Commands for a cluster that lost its quorum or its disks: recover plan, cluster forget.
#include <fmt/format.h>

#include <algorithm>

#include "client/admin_methods.h"
#include "client/kvctl/commands.h"
#include "client/kvctl/session.h"
#include "client/kvctl/survey.h"
#include "client/kvctl/table.h"

namespace kv::kvctl {
namespace {

using kvd::v1::RecoverPlanResponse;
using Planned = client::Answer<RecoverPlanResponse>;

const Row kPlanHead = {"name",       "state",     "cluster",  "member",
                       "last entry", "committed", "revision", ""};
constexpr size_t kPlanLeft = 4;

Row PlanRow(const RecoverPlanResponse::Process& process) {
  if (!process.has_node_status()) {
    return {process.name(), "no answer", "-", "-", "-", "-", "-", process.error()};
  }
  const kvd::v1::NodeStatusResponse& node_status = process.node_status();
  const auto id = [](uint64_t value) { return value == 0 ? "-" : fmt::format("{:x}", value); };
  Row row = {process.name(), StateOf(node_status), id(node_status.cluster_id()),
             id(node_status.member_id())};
  if (node_status.has_log()) {
    const kvd::v1::Log& log = node_status.log();
    row.push_back(fmt::format("{} of term {}", log.last_index(), log.last_term()));
    row.push_back(std::to_string(log.commit_index()));
    row.push_back(std::to_string(log.revision()));
  } else {
    row.insert(row.end(), {"-", "-", "-"});
  }
  row.push_back(WaitsOf(node_status));
  return row;
}

std::string PlanText(const RecoverPlanResponse& plan) {
  std::vector<Row> rows;
  for (const RecoverPlanResponse::Process& process : plan.processes()) {
    rows.push_back(PlanRow(process));
  }
  std::string text = Columns(kPlanHead, rows, kPlanLeft) + "\n" + plan.verdict() + "\n";
  if (!plan.loss().empty()) text += "lost at worst: " + plan.loss() + "\n";
  if (!plan.steps().empty()) text += "\nnext:\n";
  for (const std::string& step : plan.steps()) text += "  " + step + "\n";
  return text;
}

// Every process asks all others that it knows of. Returns the plan of the one that reached most.
Planned AskForPlan(const Session& session) {
  const auto plans = AskAll(session.options().endpoints, [&session](const std::string& endpoint) {
    return session.CallAt(endpoint, client::kRecoverPlan, {});
  });
  const auto reached = [](const Planned& planned) {
    int count = planned.ok() ? 1 : 0;
    for (const auto& process : planned.response.processes()) count += process.has_node_status();
    return count;
  };
  return *std::ranges::max_element(plans, {}, reached);
}

Outcome ShowPlan(const Arguments& arguments) {
  if (!arguments.rest.empty()) return Refused("too many arguments");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
  const Planned planned = AskForPlan(session);
  if (!planned.ok()) return Refused(ErrorText(planned), planned.status.code());
  Print(WantsJson(arguments) ? JsonLineOf(planned.response) : PlanText(planned.response));
  return kOk;
}

Outcome ForgetCluster(const Arguments& arguments) {
  if (arguments.rest.size() != 1) return Refused("cluster ID is not provided");
  const std::string& text = arguments.rest[0];
  const auto id = ParseNumber<uint64_t>(text, 16);
  if (!id) return Refused(fmt::format("bad cluster ID arg ({}), expecting ID in Hex", text));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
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
       .group = "Cluster",
       .summary = "Shows how to recover a cluster that lost its quorum or its disks",
       .children = {{.name = "plan",
                     .summary = "Shows which disk has the latest data, what may be lost, and the "
                                "next step",
                     .text =
                         "Works without a quorum: one process asks all others that it knows of. "
                         "Changes nothing.\nIf kvd runs with --auth-root-password-file, it needs "
                         "the password of root.\n\n"
                         "Examples:\n"
                         "  kvctl recover plan\n"
                         "  kvctl --user root --password-file root.password recover plan\n"
                         "  kubectl -n kvd exec kvd-0 -- kvctl recover plan",
                     .run = ShowPlan}}},
      {.name = "cluster",
       .group = "Cluster",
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
            .run = ForgetCluster}}}};
}

}  // namespace kv::kvctl
