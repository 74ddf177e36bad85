// The commands of the scripts in tests/unit/client/recovery. A script describes the
// processes of a lost cluster, and prints the recovery plan or the decision of --force-new-cluster.
//
//   member NAME last=INDEX/TERM [of=a,b,c] [cluster=C] [leader=NAME] [commit=INDEX] [revision=R]
//                                  runs as a member of cluster C (1) with those voters (the last
//                                  ones that were named)
//       [superseded-by=C]          has halted, because cluster C has replaced its own
//   backup last=INDEX/TERM [cluster=C] [revision=R] [incomplete] [foreign] | backup error=TEXT
//       [kept=INDEX/TERM]          its cluster has replaced cluster 1, with the log up to there
//       [continued-by=C] [from=C]  the successor of its cluster, and its source (at revision 70)
//   blank NAME… | halted NAME… | stale NAME…
//   silent NAME…                   nobody answers there
//   plan [kubernetes|restores] [chart=CHART] [marker=C]
//                                  recovery_plan.h
//   force NAME [marker=C|none] [cluster=C] [discard-newer]
//                                  force.h: whether NAME may go on alone
#include <fmt/format.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <map>

#include "base/status.h"
#include "client/kvctl/cluster/recovery_plan.h"
#include "server/member/cluster/force.h"
#include "server/replica/forward.h"
#include "storage/mvcc/lineage.h"
#include "tests/support/script.h"

namespace kv::cluster {
namespace {

// A member's id is its name, read as a hexadecimal number.
MemberId IdOf(const std::string& name) { return name.empty() ? 0 : std::stoull(name, nullptr, 16); }

Position LastOf(const ScriptLine& line, const std::string& name = "last") {
  const std::string last = line.Get(name, "1/1");
  return {.index = std::stoull(last), .term = std::stoull(last.substr(last.find('/') + 1))};
}

bool HasWord(const ScriptLine& line, std::string_view word) {
  return std::ranges::count(line.args, word) > 0;
}

class RecoveryVocabulary {
 public:
  std::string Run(const ScriptBlock& block) {
    const ScriptLine line = block.Command();
    if (line.command == "member") return Member(line);
    if (line.command == "backup") return AddBackup(line);
    if (line.command == "plan") return Plan(line);
    if (line.command == "force") return Force(line);
    const std::map<std::string, State> states = {
        {"blank", State::kBlank}, {"halted", State::kHalted}, {"stale", State::kStale}};
    for (const std::string& name : line.args) {
      if (line.command == "silent") {
        Say(name, MakeStatus(absl::StatusCode::kUnavailable, "connection refused"));
      } else if (states.contains(line.command)) {
        NodeStatus node_status;
        node_status.set_name(name);
        node_status.set_state(ToWire(states.at(line.command)));
        Say(name, node_status);
      } else {
        return "unknown command: " + line.command + "\n";
      }
    }
    return "ok\n";
  }

 private:
  void Say(const std::string& name, absl::StatusOr<NodeStatus> node_status) {
    seen_.insert_or_assign(
        name, PeerStatus{.who = {.name = name, .peer_urls = {"http://" + name + ":2380"}},
                         .node_status = std::move(node_status)});
  }

  std::string Member(const ScriptLine& line) {
    if (const std::string of = line.Get("of", ""); !of.empty()) {
      members_ = raft::Members();
      for (const char letter : of) {
        if (letter == ',') continue;
        const std::string name(1, letter);
        members_.voters.push_back(IdOf(name));
        MemberRecord record;
        record.name = name;
        record.peer_urls = {"http://" + name + ":2380"};
        members_.records[IdOf(name)] = Encode(record);
      }
    }
    const std::string& name = line.args.at(0);
    NodeStatus node_status;
    node_status.set_name(name);
    node_status.set_superseded_by(IdOf(line.Get("superseded-by", "")));
    node_status.set_state(
        ToWire(node_status.superseded_by() == 0 ? State::kMember : State::kHalted));
    node_status.set_cluster_id(std::stoull(line.Get("cluster", "1"), nullptr, 16));
    node_status.set_member_id(IdOf(name));
    node_status.set_leader_id(IdOf(line.Get("leader", "")));
    LogSummary& holds = *node_status.mutable_holds();
    holds = MakeLogSummary(LastOf(line).term, LastOf(line), std::stoull(line.Get("commit", "1")),
                           members_);
    holds.set_revision(std::stoll(line.Get("revision", "1")));
    Say(name, node_status);
    return "ok\n";
  }

  std::string AddBackup(const ScriptLine& line) {
    BackupEnd end{.url = "s3://b/p?region=r",
                  .key_file = "/key",
                  .cluster_id = TimelineId(IdOf(line.Get("cluster", "1")),
                                           std::stoull(line.Get("timeline", "0"))),
                  .error = line.Get("error", "")};
    if (end.error.empty()) {
      end.last = LastOf(line);
      end.revision = std::stoll(line.Get("revision", "1"));
      end.complete = !HasWord(line, "incomplete");
      end.foreign = HasWord(line, "foreign");
      end.continued_by = IdOf(line.Get("continued-by", ""));
      if (const uint64_t from = IdOf(line.Get("from", ""))) end.restored_from = {from, 70};
    }
    if (!line.Get("kept", "").empty())
      *end.ancestors.add_clusters() = MakeAncestor(1, LastOf(line, "kept"), {});
    backups_.insert_or_assign(end.cluster_id, end);
    return "ok\n";
  }

  RecoveryFacts FactsWithout(const std::string& excluded) const {
    RecoveryFacts facts;
    for (const auto& [name, peer] : seen_) {
      if (name != excluded) facts.processes.push_back(peer);
    }
    for (const auto& [id, end] : backups_) facts.backups.push_back(end);
    return facts;
  }

  std::string Plan(const ScriptLine& line) const {
    recovery::Facts facts = ToApi(FactsWithout(""));
    facts.mutable_self()->set_name("c");
    facts.mutable_self()->set_version("1.2.3");
    recovery::Facts::Deployment& deployment = *facts.mutable_deployment();
    deployment.set_data_dir("/data");
    deployment.set_discovers(true);
    deployment.set_restores(HasWord(line, "restores"));
    if (HasWord(line, "kubernetes")) {
      deployment.set_kubernetes_statefulset("kvd");
      deployment.set_kubernetes_namespace("prod");
      deployment.set_helm_chart(line.Get("chart", ""));
    }
    if (const std::string marker = line.Get("marker", ""); !marker.empty())
      facts.set_marked_cluster_id(IdOf(marker));
    const kvctl::RecoveryPlan plan = kvctl::PlanRecovery(facts);
    std::string text = plan.verdict + "\n";
    for (const std::string& source : plan.not_asked) text += "not asked: " + source + "\n";
    if (!plan.loss.empty()) text += "loss: " + plan.loss + "\n";
    for (const std::string& step : plan.steps) text += "- " + step + "\n";
    return text;
  }

  std::string Force(const ScriptLine& line) const {
    const std::string& name = line.args.at(0);
    ForceFacts facts{.self = *seen_.at(name).node_status,
                     .given_up = IdOf(line.Get("cluster", "1")),
                     .discards_newer = HasWord(line, "discard-newer"),
                     .others = FactsWithout(name)};
    if (const std::string marker = line.Get("marker", ""); marker == "none") {
      facts.marker = BootstrapMarker();
    } else if (!marker.empty()) {
      facts.marker = BootstrapMarker{.phase = BootstrapMarker::Phase::kFormed,
                                     .cluster_id = std::stoull(marker, nullptr, 16),
                                     .version = "1"};
    }
    const ForceDecision decision = DecideForceNewCluster(facts);
    switch (decision.kind) {
      case ForceDecision::Kind::kForce:
        return "goes on alone\n";
      case ForceDecision::Kind::kOver:
        return "over: " + decision.reason + "\n";
      case ForceDecision::Kind::kRefused:
        return "refused: " + decision.reason + "\n";
    }
    return "?\n";
  }

  std::map<std::string, PeerStatus> seen_;
  std::map<uint64_t, BackupEnd> backups_;
  raft::Members members_;
};

TEST_CASE("recovery plans and decisions match the scripts") {
  CHECK(RunScripts<RecoveryVocabulary>("tests/unit/client/recovery") == "");
}

}  // namespace
}  // namespace kv::cluster
