// The vocabulary of tests/cluster/recovery: what the processes of a lost cluster say of themselves,
// and what follows from it for a person, and for a member that is told to go on alone.
//
//   member NAME last=INDEX/TERM [of=a,b,c] [cluster=C] [leader=NAME] [commit=INDEX] [revision=R]
//                                  runs as a member of cluster C (1) with those voters (the last
//                                  ones that were named)
//   blank NAME… | halted NAME… | stale NAME…
//   silent NAME…                   nobody answers there
//   plan [kubernetes]              recovery_plan.h
//   force NAME [marker=C|forming|none]   force.h: whether NAME may go on alone
#include <fmt/format.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <map>

#include "base/status.h"
#include "server/cluster/force.h"
#include "server/cluster/recovery_plan.h"
#include "server/replica/forward.h"
#include "tests/script.h"

namespace kv::cluster {
namespace {

// a is member a, b member b: letters of hexadecimal digits.
MemberId IdOf(const std::string& name) { return name.empty() ? 0 : std::stoull(name, nullptr, 16); }

class RecoveryVocabulary {
 public:
  std::string Run(const ScriptBlock& block) {
    const ScriptLine line = block.Command();
    if (line.command == "member") return Member(line);
    if (line.command == "plan") return Plan(line);
    if (line.command == "force") return Force(line);
    const std::map<std::string, State> states = {
        {"blank", State::kBlank}, {"halted", State::kHalted}, {"stale", State::kStale}};
    for (const std::string& name : line.args) {
      if (line.command == "silent") {
        Say(name, MakeStatus(absl::StatusCode::kUnavailable, "connection refused"));
      } else if (states.contains(line.command)) {
        NodeStatus node_status;
        node_status.name = name;
        node_status.state = states.at(line.command);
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
    const std::string last = line.Get("last", "1/1");
    const size_t slash = last.find('/');
    NodeStatus node_status;
    node_status.name = name;
    node_status.state = State::kMember;
    node_status.cluster_id = std::stoull(line.Get("cluster", "1"), nullptr, 16);
    node_status.member_id = IdOf(name);
    node_status.leader = IdOf(line.Get("leader", ""));
    node_status.holds =
        Holding{.term = std::stoull(last.substr(slash + 1)),
                .last = {.index = std::stoull(last), .term = std::stoull(last.substr(slash + 1))},
                .commit = std::stoull(line.Get("commit", "1")),
                .revision = std::stoll(line.Get("revision", "1")),
                .members = members_};
    Say(name, node_status);
    return "ok\n";
  }

  std::string Plan(const ScriptLine& line) const {
    std::vector<PeerStatus> seen;
    for (const auto& [name, peer] : seen_) seen.push_back(peer);
    Deployment deployment;
    if (std::ranges::find(line.args, "kubernetes") != line.args.end()) {
      deployment = {.statefulset = "kvd", .kubernetes_namespace = "prod"};
    }
    const RecoveryPlan plan = PlanRecovery(seen, deployment);
    std::string text = plan.verdict + "\n";
    if (!plan.loss.empty()) text += "loss: " + plan.loss + "\n";
    for (const std::string& step : plan.steps) text += "- " + step + "\n";
    return text;
  }

  std::string Force(const ScriptLine& line) const {
    const std::string& name = line.args.at(0);
    ForceFacts facts{.cluster_id = seen_.at(name).node_status->cluster_id,
                     .self = IdOf(name),
                     .members = seen_.at(name).node_status->holds->members,
                     .others = {}};
    for (const auto& [other, peer] : seen_) {
      if (other != name) facts.others.push_back(peer);
    }
    if (const std::string marker = line.Get("marker", ""); marker == "none") {
      facts.marker = Marker();
    } else if (!marker.empty()) {
      facts.marker = Marker{.phase = Marker::Phase::kFormed,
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
  raft::Members members_;
};

TEST_CASE("recovery plans and decisions match the scripts") {
  CHECK(RunScripts<RecoveryVocabulary>("tests/cluster/recovery") == "");
}

}  // namespace
}  // namespace kv::cluster
