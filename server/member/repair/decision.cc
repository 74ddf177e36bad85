#include "server/member/repair/decision.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <utility>

#include "base/quoting.h"

namespace kv::repair {
namespace {

using Action = Decision::Action;

// What the other members can contribute to repairing this member.
struct PeerHealth {
  bool healthy_copy = false;
  bool healthy_voter = false;  // A healthy voter is running.
  bool healthy_leader = false;
  bool quorum = false;         // The other members with intact logs form a quorum.
  bool all_responded = false;  // All members responded, so no intact copy is overlooked.
  uint64_t other_cluster = 0;  // The ID of a foreign cluster at a member's address, or 0.
  MemberId healthy_learner = 0;
};

PeerHealth SummarizePeers(const Facts& facts) {
  PeerHealth peers;
  std::set<MemberId> responded = {facts.self.member_id()};
  std::set<MemberId> with_intact_log;
  for (const cluster::NodeStatus* other : ResponsesWithLog(facts.others)) {
    if (other->cluster_id() != facts.self.cluster_id()) {
      peers.other_cluster = other->cluster_id();
      continue;
    }
    const bool is_new = responded.insert(other->member_id()).second;
    if (!is_new) continue;
    // A peer is healthy if its state is intact and it has received data from the cluster.
    const bool healthy =
        !other->holds().state_corrupt() && cluster::LastOf(*other) != cluster::kBootstrapPosition;
    peers.healthy_copy |= healthy;
    if (cluster::StateOf(*other) != cluster::State::kMember) continue;
    if (other->holds().log_corrupt()) continue;
    if (healthy && other->leader_id() != 0 &&
        cluster::MembersOf(*other).IsLearner(other->member_id())) {
      peers.healthy_learner = other->member_id();
    }
    peers.healthy_voter |= healthy && cluster::MembersOf(*other).IsVoter(other->member_id());
    with_intact_log.insert(other->member_id());
    peers.healthy_leader |= healthy && other->leader_id() == other->member_id();
  }
  const raft::Members members = cluster::MembersOf(facts.self);
  if (members.voters.empty()) return peers;
  peers.quorum = raft::IsQuorum(members, [&](MemberId id) { return with_intact_log.contains(id); });
  peers.all_responded =
      std::ranges::all_of(members.All(), [&](MemberId id) { return responded.contains(id); });
  return peers;
}

std::string HowToReplace(const Facts& facts) {
  if (facts.discovers) return "stop the member, move its data directory away, and start it.";
  return fmt::format(
      "stop this member and move {} away. On another member, run `kvctl member remove {:x}` and "
      "`kvctl member add {} --peer-urls={}`. Start this member with the settings that the last "
      "command prints.",
      facts.data_dir, facts.self.member_id(), ShellQuoted(facts.self.name()),
      fmt::join(facts.self.peer_urls(), ","));
}

// Returns instructions for rescuing the data. The restore command omits --cluster-id, so that kvctl
// asks for it if the backup has several clusters.
std::string HowToSaveData(const Facts& facts) {
  std::string text;
  if (facts.readable) {
    text =
        "Before you restart this member, save its readable keys with `kvctl export "
        "--skip-unreadable > keys.jsonl`. ";
  }
  if (facts.backup_url.empty()) {
    text +=
        "If you have a snapshot, restore it with `kvctl snapshot restore SNAPSHOT --data-dir "
        "NEW`. ";
  } else {
    const std::string& key = facts.backup_key_file;
    text += fmt::format("Restore the backup with `kvctl backup restore {}{} --data-dir NEW`. ",
                        ShellQuoted(facts.backup_url),
                        key.empty() ? "" : " --key-file " + ShellQuoted(key));
  }
  return text + "Run `kvctl recover plan` for the full procedure.";
}

Decision Automatic(std::string_view what, Action action = Action::kWait) {
  return {.action = action, .next_step = fmt::format("{} Check its disk.", what)};
}

Decision Manual(std::string next_step, Action action = Action::kWait) {
  return {.action = action, .needs_operator = true, .next_step = std::move(next_step)};
}

Decision Rejoin() {
  return Automatic("The member will rejoin the cluster automatically under a new ID.");
}

// Decides for a running member whose log is corrupt. It gives up its ID only if the others can do
// without it.
Decision DecideForRunningLog(const PeerHealth& peers) {
  if (peers.quorum && peers.healthy_voter) {
    return Automatic("The member will retire its ID as soon as there is a healthy leader.",
                     peers.healthy_leader ? Action::kRetireId : Action::kWait);
  }
  return Manual(
      fmt::format(
          "The cluster needs this member, so it keeps running, but it may fail to restart. {}",
          peers.all_responded ? "Save its data now with `kvctl snapshot save FILE`."
                              : "Start the members that are down."),
      Action::kRewrite);
}

Decision DecideForCorruption(const Facts& facts, const PeerHealth& peers) {
  const bool log_corrupt = !facts.repair_record.log_corruption.empty();
  const bool is_last_copy = peers.all_responded && !peers.healthy_copy;
  const bool can_copy_state = facts.repair_record.state_corruption.empty();
  // Handle the corrupt log of a running member first, unless its state is corrupt too and no peer
  // has a healthy copy.
  if (log_corrupt && facts.votes && (can_copy_state || !is_last_copy))
    return DecideForRunningLog(peers);
  if (log_corrupt && peers.other_cluster != 0 && !peers.healthy_leader) {
    return Manual(
        fmt::format("The history may have forked: other members belong to cluster {:x}, which may "
                    "lack some of this member's writes. Keep a copy of {}, and run `kvctl recover "
                    "plan` to see your options.",
                    peers.other_cluster, facts.data_dir));
  }
  if (peers.healthy_learner != 0 && !peers.healthy_voter && facts.votes) {
    return Manual(
        fmt::format("Only a learner has a healthy copy. Run `kvctl member promote {:x}` so that it "
                    "can become leader and repair this member.",
                    peers.healthy_learner));
  }
  if (is_last_copy) {
    return Manual("No other member has a healthy copy, so kvd keeps the corrupt files. " +
                  HowToSaveData(facts));
  }
  if (facts.repair_record.suspect) {
    return Manual(fmt::format(
        "This would be the third repair within a day, so the hardware is suspect and automatic "
        "repair is suspended. To allow another repair, stop the member, delete {}/repairs, and "
        "start it. {}",
        facts.data_dir,
        peers.healthy_leader && (peers.quorum || !facts.votes)
            ? "To replace the disk instead, " + HowToReplace(facts)
            : "Do not replace the disk yet, because the cluster still needs this member."));
  }
  if (!peers.healthy_leader) {
    if (peers.quorum && peers.healthy_voter)
      return Automatic("The member is waiting for a healthy leader.");
    return Manual(
        "A repair requires a healthy leader, and kvd keeps the corrupt files until then. Start the "
        "members that are down, if any. If that does not help, run `kvctl recover plan`.");
  }
  // The message rounds the missing space up to a multiple of 100 MiB.
  if (!log_corrupt && facts.missing_bytes > 0) {
    return Manual(fmt::format("The disk is too full for a repair. Expand it or free {} MiB.",
                              ((facts.missing_bytes >> 20) / 100 + 1) * 100));
  }
  if (!log_corrupt) {
    return Automatic(
        "The member will repair itself from a snapshot, which needs free space for a second copy "
        "of the data.");
  }
  if (facts.discovers) return Rejoin();
  return Manual("The member must not vote again. Check its disk. Then " + HowToReplace(facts));
}

Decision DecideForOutage(const Facts& facts, const PeerHealth& peers) {
  return Manual(fmt::format(
      "New files cannot be written or read back either ({}), so this looks like a disk outage "
      "rather than corruption. The member keeps its ID and its files, and resumes automatically "
      "when the disk works again. Check the disk and its mount. {}",
      facts.outage,
      peers.healthy_leader && peers.quorum
          ? "If the disk has failed permanently, " + HowToReplace(facts)
          : "Do not replace the disk yet, because the cluster still needs this member."));
}

}  // namespace

Decision DecideRepair(const Facts& facts) {
  constexpr std::string_view kRetries =
      "The member retries the read and recovers automatically if the error is transient.";
  const bool is_empty =
      facts.self.cluster_id() == 0 && cluster::StateOf(facts.self) != cluster::State::kHalted;
  if (is_empty) return Rejoin();
  if (!facts.confirmed && !facts.outage.empty())
    return DecideForOutage(facts, SummarizePeers(facts));
  if (!facts.confirmed) return Automatic(kRetries);
  Decision decision = DecideForCorruption(facts, SummarizePeers(facts));
  if (!facts.repair_record.unreadable()) return decision;
  // With a static member list, a member that gives up its ID needs an operator to add it again, so
  // keep the ID if the error is transient.
  if (decision.action == Action::kRetireId && !facts.discovers &&
      facts.repair_record.log_corruption.transient())
    decision = Manual("Check its disk. Then " + HowToReplace(facts), Action::kRewrite);
  decision.next_step = fmt::format("{} If the error persists: {}", kRetries, decision.next_step);
  return decision;
}

}  // namespace kv::repair
