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
struct Help {
  bool sound_copy = false;
  bool sound_voter = false;  // A healthy voter is running.
  bool sound_leader = false;
  bool quorum = false;         // The other members with intact logs form a quorum.
  bool all_answer = false;     // All members responded, so no intact copy is overlooked.
  uint64_t other_cluster = 0;  // Another cluster that responds at a member's address, or 0.
  MemberId sound_learner = 0;
};

Help FindHelp(const Facts& facts) {
  Help help;
  std::set<MemberId> answering = {facts.self.member_id()};
  std::set<MemberId> voting;
  for (const cluster::NodeStatus* other : DisksAmong(facts.others)) {
    if (other->cluster_id() != facts.self.cluster_id()) help.other_cluster = other->cluster_id();
    if (other->cluster_id() != facts.self.cluster_id() ||
        !answering.insert(other->member_id()).second)
      continue;
    const bool sound =
        !other->holds().state_corrupt() && cluster::LastOf(*other) != cluster::kBootstrapPosition;
    help.sound_copy |= sound;
    if (cluster::StateOf(*other) != cluster::State::kMember) continue;
    if (other->holds().log_corrupt()) continue;
    if (sound && other->leader_id() != 0 &&
        cluster::MembersOf(*other).IsLearner(other->member_id())) {
      help.sound_learner = other->member_id();
    }
    help.sound_voter |= sound && cluster::MembersOf(*other).IsVoter(other->member_id());
    voting.insert(other->member_id());
    help.sound_leader |= sound && other->leader_id() == other->member_id();
  }
  const raft::Members members = cluster::MembersOf(facts.self);
  if (members.voters.empty()) return help;
  help.quorum = raft::IsQuorum(members, [&](MemberId id) { return voting.contains(id); });
  help.all_answer =
      std::ranges::all_of(members.All(), [&](MemberId id) { return answering.contains(id); });
  return help;
}

std::string HowToReplace(const Facts& facts) {
  if (facts.discovers) return "stop the member, move its data directory away, and start it.";
  return fmt::format(
      "stop this member, and move {} away. At another member, run `kvctl member remove {:x}` and "
      "`kvctl member add {} --peer-urls={}`. Start this member with the settings that the last "
      "command prints.",
      facts.data_dir, facts.self.member_id(), ShellQuoted(facts.self.name()),
      fmt::join(facts.self.peer_urls(), ","));
}

// Returns advice on rescuing data. It omits --cluster-id, so that kvctl asks if there are several.
std::string HowToSaveData(const Facts& facts) {
  std::string text;
  if (facts.readable) {
    text =
        "Before you restart this member, save its readable keys with `kvctl export "
        "--skip-unreadable > keys.jsonl`. ";
  }
  if (facts.backup_url.empty()) {
    text +=
        "If you have a snapshot, `kvctl snapshot restore SNAPSHOT --data-dir NEW` restores it. ";
  } else {
    const std::string& key = facts.backup_key_file;
    text += fmt::format("`kvctl backup restore {}{} --data-dir NEW` restores the backup. ",
                        ShellQuoted(facts.backup_url),
                        key.empty() ? "" : " --key-file " + ShellQuoted(key));
  }
  return text + "`kvctl recover plan` prints all steps.";
}

Decision Automatic(std::string_view what, Action action = Action::kWait) {
  return {.action = action, .next_step = fmt::format("{} Check its disk.", what)};
}

Decision Manual(std::string next_step, Action action = Action::kWait) {
  return {.action = action, .needs_operator = true, .next_step = std::move(next_step)};
}

Decision Rejoin() {
  return Automatic("The member joins the cluster again by itself, with a new id.");
}

Decision DecideForRunningLog(const Help& help) {
  if (help.quorum && help.sound_voter) {
    return Automatic("The member gives up its id as soon as a sound member leads.",
                     help.sound_leader ? Action::kGiveUpId : Action::kWait);
  }
  return Manual(
      fmt::format("The cluster needs this member, so it goes on, but may fail to start again. {}",
                  help.all_answer ? "Save its data now with `kvctl snapshot save FILE`."
                                  : "Start the members that are down."),
      Action::kRewrite);
}

Decision DecideForCorruption(const Facts& facts, const Help& help) {
  const bool log_corrupt = !facts.history.log_corruption.empty();
  const bool is_last = help.all_answer && !help.sound_copy;
  const bool can_copy_state = facts.history.state_corruption.empty();
  if (log_corrupt && facts.votes && (can_copy_state || !is_last)) return DecideForRunningLog(help);
  if (log_corrupt && help.other_cluster != 0 && !help.sound_leader) {
    return Manual(
        fmt::format("The history may have forked: other members belong to cluster {:x}, which may "
                    "lack writes of this disk. "
                    "Keep a copy of {}. `kvctl recover plan` prints the choices.",
                    help.other_cluster, facts.data_dir));
  }
  if (help.sound_learner != 0 && !help.sound_voter && facts.votes) {
    return Manual(
        fmt::format("Only a learner has a sound copy. Run `kvctl member promote {:x}`, so that it "
                    "can lead and repair this member.",
                    help.sound_learner));
  }
  if (is_last) {
    return Manual("No other member has a sound copy, so nothing is deleted. " +
                  HowToSaveData(facts));
  }
  if (facts.history.suspect) {
    return Manual(
        fmt::format("This would be the third repair within a day, so the hardware is suspect, and "
                    "the member stays out. "
                    "To allow another repair, stop the member, delete {}/repairs, and start it. {}",
                    facts.data_dir,
                    help.sound_leader && (help.quorum || !facts.votes)
                        ? "To replace the disk instead, " + HowToReplace(facts)
                        : "Do not replace the disk yet, because the others cannot do without it."));
  }
  if (!help.sound_leader) {
    if (help.quorum && help.sound_voter)
      return Automatic("The member waits until a sound member leads.");
    return Manual(
        "A repair needs a sound leader, and nothing is deleted until then. Start the members that "
        "are down, if any. If that does not help, run `kvctl recover plan`.");
  }
  if (!log_corrupt && facts.missing_bytes > 0) {
    return Manual(
        fmt::format("The disk is too full for a repair. Enlarge it, or free {} MiB on it.",
                    ((facts.missing_bytes >> 20) / 100 + 1) * 100));
  }
  if (!log_corrupt) {
    return Automatic(
        "The member repairs itself with a snapshot. That needs free space for a second copy of "
        "the data.");
  }
  if (facts.discovers) return Rejoin();
  return Manual("The member must not vote again. Check its disk. Then " + HowToReplace(facts));
}

Decision DecideForOutage(const Facts& facts, const Help& help) {
  return Manual(fmt::format(
      "New files can't be written or read back either ({}), so this looks like a disk outage "
      "rather than corruption. The member keeps its ID and its files, and resumes automatically "
      "when the disk works again. Check the disk and its mount. {}",
      facts.outage,
      help.sound_leader && help.quorum
          ? "If the disk has failed permanently, " + HowToReplace(facts)
          : "Do not replace the disk yet, because the others cannot do without it."));
}

}  // namespace

Decision DecideRepair(const Facts& facts) {
  constexpr std::string_view kRetries =
      "The member reads its files again, and goes on by itself if the error passes.";
  const bool is_blank =
      facts.self.cluster_id() == 0 && cluster::StateOf(facts.self) != cluster::State::kHalted;
  if (is_blank) return Rejoin();
  if (!facts.confirmed && !facts.outage.empty()) return DecideForOutage(facts, FindHelp(facts));
  if (!facts.confirmed) return Automatic(kRetries);
  Decision decision = DecideForCorruption(facts, FindHelp(facts));
  if (!facts.history.unreadable()) return decision;
  // With a static member list, only an operator can replace an ID, so keep it on transient errors.
  if (decision.action == Action::kGiveUpId && !facts.discovers &&
      facts.history.log_corruption.transient())
    decision = Manual("Check its disk. Then " + HowToReplace(facts), Action::kRewrite);
  decision.next_step = fmt::format("{} If the error stays: {}", kRetries, decision.next_step);
  return decision;
}

}  // namespace kv::repair
