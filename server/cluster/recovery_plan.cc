#include "server/cluster/recovery_plan.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <utility>

#include "base/status.h"
#include "server/replica/forward.h"

namespace kv::cluster {
namespace {

// The running members that reported the state of their logs.
std::vector<NodeStatus> SurvivorsAmong(const std::vector<PeerStatus>& seen) {
  std::vector<NodeStatus> survivors;
  for (const PeerStatus& peer : seen) {
    const absl::StatusOr<NodeStatus>& node_status = peer.node_status;
    if (node_status.ok() && node_status->state == State::kMember && node_status->holds) {
      survivors.push_back(*node_status);
    }
  }
  return survivors;
}

std::string NameOfMember(const raft::Members& members, MemberId id) {
  const std::optional<MemberRecord> record = RecordOf(members, id);
  return record && !record->name.empty() ? record->name : fmt::format("{:x}", id);
}

// A voter that is not running, with the reason: `kvd-1 (its disk is blank)`.
std::string DescribeAbsent(const std::string& name, const std::vector<PeerStatus>& seen) {
  for (const PeerStatus& peer : seen) {
    if (peer.who.name != name) continue;
    if (!peer.node_status.ok()) {
      return fmt::format("{} ({})", name, Message(peer.node_status.status()));
    }
    const State state = peer.node_status->state;
    if (!peer.node_status->backup.empty()) return name + " (its disk holds a restored backup)";
    if (state == State::kBlank || state == State::kPromised) return name + " (its disk is blank)";
    if (state == State::kMember) return name + " (runs with another disk or in another cluster)";
    return fmt::format("{} ({}; see its log)", name, ToString(state));
  }
  return name + " (address unknown)";
}

// For the case that no process that answers is a member.
RecoveryPlan PlanWithoutSurvivors(const std::vector<PeerStatus>& seen) {
  RecoveryPlan plan;
  std::vector<std::string> silent;
  std::vector<std::string> halted;
  for (const PeerStatus& peer : seen) {
    if (!peer.node_status.ok()) {
      silent.push_back(fmt::format("{} ({})", peer.who.name, Message(peer.node_status.status())));
    } else if (peer.node_status->state == State::kHalted) {
      halted.push_back(peer.who.name);
    }
  }
  if (!silent.empty()) {
    const bool restores = std::ranges::any_of(seen, [](const PeerStatus& peer) {
      return peer.node_status.ok() && !peer.node_status->backup.empty();
    });
    plan.verdict = restores ? "a backup is restored, and waits until all listed members are up"
                            : "none of the processes that answer has data";
    plan.steps.push_back(
        fmt::format("start the others, which may have data: {}", fmt::join(silent, ", ")));
    return plan;
  }
  plan.verdict = "all processes answer, but none is a member of a cluster";
  plan.steps.push_back(halted.empty()
                           ? "wait: new processes create a cluster by themselves; \"kvctl status\" "
                             "shows what each waits for"
                           : fmt::format("run \"kvctl status\" and follow the advice for {}",
                                         fmt::join(halted, ", ")));
  return plan;
}

std::vector<std::string> StepsFor(const RecoveryPlan& plan, const Deployment& deployment) {
  if (deployment.statefulset.empty()) {
    return {fmt::format("restart {0} with its usual flags and --force-new-cluster={0}={1:x}",
                        plan.survivor, plan.cluster_id)};
  }
  return {
      fmt::format(
          "helm upgrade {0} helm/kvd -n {1} --reuse-values --set recovery.forceNewCluster.pod={2} "
          "--set-string recovery.forceNewCluster.cluster={3:x}",
          deployment.statefulset, deployment.kubernetes_namespace, plan.survivor, plan.cluster_id),
      fmt::format("kubectl -n {} delete pod {}", deployment.kubernetes_namespace, plan.survivor)};
}

}  // namespace

RecoveryPlan PlanRecovery(const std::vector<PeerStatus>& seen, const Deployment& deployment) {
  const std::vector<NodeStatus> survivors = SurvivorsAmong(seen);
  if (survivors.empty()) return PlanWithoutSurvivors(seen);
  RecoveryPlan plan;
  for (const NodeStatus& survivor : survivors) {
    if (survivor.leader == 0) continue;
    plan.verdict =
        fmt::format("cluster {:x} has a leader ({}) and needs no recovery", survivor.cluster_id,
                    NameOfMember(survivor.holds->members, survivor.leader));
    return plan;
  }
  // Raft's election rule: the log with the highest last term, then index, has all committed entries
  // that any survivor has.
  const NodeStatus& best = *std::ranges::max_element(survivors, {}, [](const NodeStatus& survivor) {
    const Position last = survivor.holds->last;
    return std::pair(last.term, last.index);
  });
  const uint64_t cluster_id = best.cluster_id;
  const raft::Members& members = best.holds->members;
  std::set<MemberId> present;
  for (const NodeStatus& survivor : survivors) {
    if (survivor.cluster_id == cluster_id) present.insert(survivor.member_id);
  }
  const auto is_present = [&present](MemberId id) { return present.contains(id); };
  if (raft::IsQuorum(members, is_present)) {
    plan.verdict = fmt::format(
        "{} of the {} voters of cluster {:x} are running and can elect a leader: wait a moment, "
        "then check their logs",
        std::ranges::count_if(members.voters, is_present), members.voters.size(), cluster_id);
    return plan;
  }
  std::vector<std::string> absent;
  for (const MemberId id : members.voters) {
    if (!is_present(id)) absent.push_back(DescribeAbsent(NameOfMember(members, id), seen));
  }
  plan.verdict =
      fmt::format("cluster {:x} has lost its quorum: only {} of {} voters are running; missing: {}",
                  cluster_id, std::ranges::count_if(members.voters, is_present),
                  members.voters.size(), fmt::join(absent, ", "));
  if (best.holds->last == kFoundingPosition) {
    plan.steps = {
        "start the missing members if their disks still exist: no running member has "
        "received any data yet",
        "otherwise empty all data directories, and restore a backup"};
    return plan;
  }
  plan.survivor = best.name;
  plan.cluster_id = cluster_id;
  const auto is_absent = [&present](MemberId id) { return !present.contains(id); };
  const Holding& holds = *best.holds;
  plan.loss = raft::IsQuorum(members, is_absent)
                  ? fmt::format(
                        "writes that the others acknowledged without {}, after entry {} of term {} "
                        "(revision {})",
                        plan.survivor, holds.last.index, holds.last.term, holds.revision)
                  : fmt::format("nothing: every majority includes {}",
                                present.size() == 1 ? plan.survivor : "a running member");
  plan.steps.emplace_back(
      "if enough of the missing disks still exist, start their members and stop here: then nothing "
      "is lost");
  plan.steps.push_back(
      fmt::format("otherwise create a new cluster from {}, which has the newest data; the other "
                  "members then join it and set their old data aside:",
                  plan.survivor));
  for (std::string& step : StepsFor(plan, deployment)) plan.steps.push_back(std::move(step));
  return plan;
}

}  // namespace kv::cluster
