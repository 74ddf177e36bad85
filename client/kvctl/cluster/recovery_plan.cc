#include "client/kvctl/cluster/recovery_plan.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <string_view>
#include <utility>

#include "absl/strings/str_replace.h"
#include "base/quoting.h"
#include "base/timeline_id.h"

namespace kv::kvctl {
namespace {

using recovery::Backup;
using recovery::BackupOfSuccessor;
using recovery::Disk;
using recovery::Facts;
using recovery::FindAncestor;
using recovery::HasForked;
using recovery::IsNewerTimeline;
using recovery::kDiscardNewer;
using recovery::LastOf;
using recovery::NewerBackup;
using recovery::NewestDisk;
using recovery::NewForceRequest;
using recovery::Process;

// Returns the last log entry of a replaced cluster that was carried over into its successor.
Position KeptOf(const kvd::v1::Ancestor& ancestor) {
  return {.index = ancestor.kept_index(), .term = ancestor.kept_term()};
}

// Whether the voters for which `counts(id)` is true form a quorum of the Raft configuration stored
// on `disk`. A Disk is the status report of a member that has a Raft log.
template <typename Predicate>
bool IsQuorum(const Disk& disk, const Predicate& counts) {
  const auto is_majority = [&counts](const auto& ids) {
    return std::count_if(ids.begin(), ids.end(), counts) > ids.size() / 2;
  };
  const auto& outgoing = disk.recovery().outgoing_voter_ids();
  return is_majority(disk.recovery().voter_ids()) && (outgoing.empty() || is_majority(outgoing));
}

bool IsSoleVoter(const Disk& disk, MemberId id) {
  return IsQuorum(disk, [id](MemberId voter) { return voter == id; });
}

// Returns the member's name in the configuration stored on `disk`, or its ID if it has no name.
std::string MemberName(const Disk& disk, MemberId id) {
  const auto& names = disk.recovery().member_names();
  const auto found = names.find(id);
  return found == names.end() || found->second.empty() ? fmt::format("{:x}", id) : found->second;
}

// Whether `status` comes from the same process as `silent`, a process that did not respond. That
// happens if the process was queried both at an outdated address and at its current one.
bool AnswersFor(const kvd::v1::NodeStatusResponse& status, const Process& silent) {
  if (!status.has_log()) {
    const auto& urls = status.peer_urls();
    return status.name() == silent.name() &&
           std::ranges::find_first_of(urls, silent.peer_urls()) != urls.end();
  }
  const auto& names = status.recovery().member_names();
  const auto recorded = names.find(status.member_id());
  return status.name() == silent.name() ||
         (recorded != names.end() && recorded->second == silent.name());
}

// Whether `other` describes the same process as `one`, in at least as much detail.
bool IsCoveredBy(const Process& one, const Process& other) {
  if (one.has_node_status()) {
    return other.has_node_status() &&
           one.node_status().node_uuid() == other.node_status().node_uuid() &&
           std::ranges::equal(one.node_status().peer_urls(), other.node_status().peer_urls());
  }
  if (other.has_node_status()) return AnswersFor(other.node_status(), one);
  return one.name() == other.name() && std::ranges::equal(one.peer_urls(), other.peer_urls());
}

// Explains why a process doesn't count as a running member, as in "kvd-1 (its disk is blank)".
std::string DescribeAbsent(const Process& process) {
  const std::string& name = process.name();
  if (!process.has_node_status()) return fmt::format("{} ({})", name, process.error());
  const kvd::v1::NodeStatusResponse& status = process.node_status();
  if (status.recovery().unreadable()) return name + " (its disk is currently unreadable)";
  if (status.recovery().has_restored_backup()) return name + " (its disk holds a restored backup)";
  if (status.recovery().log_corrupt()) return name + " (its disk is corrupt)";
  if (status.state() == kvd::v1::STATE_BLANK || status.state() == kvd::v1::STATE_PROMISED) {
    return name + " (its disk is blank)";
  }
  if (status.state() != kvd::v1::STATE_MEMBER) {
    const std::string state =
        absl::StrReplaceAll(kvd::v1::State_Name(status.state()), {{"STATE_", ""}});
    return fmt::format("{} ({}; see its log)", name, state);
  }
  return name + (status.has_log() ? " (running with a different disk)" : " (starting)");
}

// Returns the arguments of `kvctl backup restore` or `verify` for the newest state of `backup`.
std::string RestoreArguments(const Backup& backup) {
  return fmt::format(
      "{}{} --cluster-id {:x}{}", ShellQuoted(backup.url()),
      backup.key_file().empty() ? "" : " --key-file " + ShellQuoted(backup.key_file()),
      backup.cluster_id(),
      backup.complete() ? "" : fmt::format(" --to-revision {}", backup.log().revision()));
}

class RecoveryPlanner {
 public:
  explicit RecoveryPlanner(const Facts& facts) : facts_(facts) {}

  // Below, a "disk" is the status report of a member that has a Raft log. A "timeline" is one
  // branch of a continuous backup whose history has forked.
  RecoveryPlan Plan() && {
    for (const Backup& backup : facts_.backups()) {
      if (!HasForked(facts_, backup)) continue;
      Step(
          "the backup has forked: timeline {0:x} (revision {1}) {2}. Check it with \"kvctl backup "
          "history\" and --cluster-id {0:x}",
          backup.cluster_id(), backup.log().revision(),
          backup.foreign() ? "has a different history from these disks"
                           : "may have your newest data, or that of a copy");
    }
    std::set<uint64_t> clusters;
    for (const Disk* disk : disks_) clusters.insert(disk->cluster_id());
    const auto superseded = std::ranges::find_if(
        disks_, [](const Disk* disk) { return disk->recovery().superseded_by() != 0; });
    if (MustWaitForUnreadableDisks()) {
      plan_.verdict = "cannot locate the newest data, because some disks are currently unreadable";
    } else if (disks_.empty()) {
      PlanWithoutDisks();
    } else if (superseded != disks_.end()) {
      PlanFork((*superseded)->cluster_id(), (*superseded)->recovery().superseded_by());
    } else if (clusters.size() > 1) {
      PlanSeveralClusters(clusters);
    } else if (const Backup* backup = BackupOfSuccessor(facts_, *clusters.begin())) {
      PlanOldDisks(*NewestDisk(facts_, *clusters.begin()), *backup);
    } else {
      PlanOneCluster(*NewestDisk(facts_, *clusters.begin()));
    }
    plan_.not_asked = UnknownDisks();
    for (const Backup& backup : facts_.backups()) {
      if (!backup.error().empty()) plan_.not_asked.push_back("the backup (" + backup.error() + ")");
    }
    if (facts_.backups().empty() && !plan_.loss.empty()) {
      plan_.not_asked.emplace_back(
          "a continuous backup, if there is one (no endpoint has --backup-url)");
    }
    return std::move(plan_);
  }

 private:
  template <typename... Args>
  void Step(fmt::format_string<Args...> format, Args&&... args) {
    plan_.steps.push_back(indent_ + fmt::format(format, std::forward<Args>(args)...));
  }
  // Adds the heading of one alternative, and indents the steps that follow.
  void Choice(std::string title) {
    plan_.steps.push_back(std::move(title));
    indent_ = "  ";
  }
  bool on_kubernetes() const { return !deployment_.kubernetes_statefulset().empty(); }

  // Describes the processes that might hold data, but didn't respond or couldn't report their log.
  std::vector<std::string> UnknownDisks() const {
    std::vector<std::string> unknown;
    for (const Process& process : facts_.processes()) {
      const kvd::v1::NodeStatusResponse& status = process.node_status();
      if (!process.has_node_status() ||
          (!status.has_log() && (status.cluster_id() != 0 || status.recovery().unreadable()))) {
        unknown.push_back(DescribeAbsent(process));
      }
    }
    return unknown;
  }

  bool HasIntactDisk(MemberId id) const {
    return std::ranges::any_of(disks_, [id](const Disk* disk) {
      return disk->member_id() == id && !disk->recovery().stale();
    });
  }

  std::set<std::string> NamesIn(uint64_t cluster_id) const {
    std::set<std::string> names;
    for (const Disk* disk : disks_) {
      if (disk->cluster_id() == cluster_id) names.insert(disk->name());
    }
    return names;
  }

  std::string DescribeCluster(uint64_t id) const {
    const Disk* newest = NewestDisk(facts_, id);
    if (newest == nullptr) return fmt::format("cluster {:x} (no member responds)", id);
    return fmt::format("cluster {:x} ({}; revision {})", id, fmt::join(NamesIn(id), ", "),
                       newest->log().revision());
  }

  // Returns the leader that the members report, or 0 if there is none or if it is stuck, that is,
  // unable to commit or apply entries.
  MemberId WorkingLeader() const {
    MemberId leader = 0;
    for (const Disk* disk : disks_) {
      if (disk->leader_id() == disk->member_id() && disk->recovery().stuck()) return 0;
      if (leader == 0) leader = disk->leader_id();
    }
    return leader;
  }

  // Adds the non-destructive steps for members whose disks have I/O errors. Returns true if the
  // plan must stop there, because such a disk might hold the newest data.
  bool MustWaitForUnreadableDisks() {
    std::set<std::string> names;
    bool unknown = false;
    for (const Process& process : facts_.processes()) {
      if (!process.node_status().recovery().unreadable()) continue;
      names.insert(process.name());
      unknown |= !process.node_status().has_log();
    }
    if (names.empty()) return false;
    Step(
        "first check the disks of {}. kvd retries the reads and resumes automatically if the "
        "errors are transient. Continue only if they persist for several minutes",
        fmt::join(names, ", "));
    if (!unknown || WorkingLeader() != 0) return false;
    Step(
        "if a disk's errors persist, stop its member and copy the readable files to a new disk. "
        "Start the member there and rerun this command. Keep the old disk");
    if (disks_.empty()) {
      Step("if no disk can be salvaged, restore a backup (see docs/operate/backup.md)");
    }
    return true;
  }

  void PlanWithoutDisks() {
    const std::vector<std::string> unknown = UnknownDisks();
    const bool restores = std::ranges::any_of(facts_.processes(), [](const Process& process) {
      return process.node_status().recovery().has_restored_backup();
    });
    if (unknown.empty()) {
      plan_.verdict = "all processes respond, but none is a member of a cluster";
      Step("run \"kvctl status\" to see what each process is waiting for");
    } else {
      plan_.verdict = restores ? "a backup has been restored, and the cluster is waiting for all "
                                 "listed members to start"
                               : "none of the responding processes has data";
      Step("start the others, which may have data: {}", fmt::join(unknown, ", "));
      if (!restores && !on_kubernetes()) {
        Step("do not start them with empty data directories, unless you want a new, empty cluster");
      }
    }
    const std::vector<Backup> candidates = recovery::RestoreCandidates(facts_);
    if (restores || candidates.empty()) return;
    if (!unknown.empty()) AddPowerOffWarning();
    if (candidates.size() > 1) return AddChoiceOfBackups(candidates);
    const Backup& newest = candidates.front();
    plan_.loss = fmt::format("writes after revision {}", newest.log().revision());
    Step("if all disks are lost, restore the backup");
    AddRestore(newest, newest.cluster_id());
  }

  void AddChoiceOfBackups(const std::vector<Backup>& candidates) {
    plan_.loss =
        "writes after the end of the chosen backup, and writes that exist only in the other "
        "backups";
    Step(
        "if all disks are lost, choose one of these backups, whose histories have diverged. Don't "
        "choose by revision, because a restore drill has a higher revision than the cluster it "
        "copied; \"kvctl backup history\" with --cluster-id shows what each cluster wrote");
    if (on_kubernetes() && !facts_.has_marked_cluster_id()) {
      Step(
          "\"kvctl status\" shows which cluster these pods belonged to; \"forget\" accepts only "
          "that ID");
    }
    for (const Backup& backup : candidates) {
      Choice(fmt::format("to keep {}:", recovery::DescribeBackup(backup)));
      AddRestore(backup, backup.cluster_id());
    }
    indent_.clear();
    Step(
        "afterwards, move the folders of the clusters that you didn't choose out of the backup, "
        "because they prevent automatic restores");
  }

  // Plans for a split history: --force-new-cluster created `successor` from the cluster `old`, but
  // members of `old` are still around and may have writes that `successor` lacks.
  void PlanFork(uint64_t old, uint64_t successor) {
    const Disk& best = *NewestDisk(facts_, old);
    plan_.verdict = fmt::format(
        "the history has forked: {} has replaced {}, which may have further writes and has stopped "
        "serving",
        DescribeCluster(successor), DescribeCluster(old));
    plan_.loss = "writes that exist only in the other history; they remain in its data directories";
    Step("choose one history, because kvd cannot merge them");
    Choice(fmt::format("either keep cluster {:x}:", successor));
    if (const Disk* kept = NewestDisk(facts_, successor)) {
      AddGiveUp(old);
      if (kept->leader_id() == 0) {
        Step("cluster {:x} reports no leader, so rerun this command first", successor);
      }
      AddRejoin();
    } else {
      // No member of the successor cluster responds. Have the operator find one before wiping the
      // old members, which would otherwise bootstrap a new cluster.
      AddFindSuccessor(successor, BackupOfSuccessor(facts_, old));
    }
    Choice(fmt::format("or keep cluster {:x}:", old));
    const bool answers = NewestDisk(facts_, successor) != nullptr;
    if (answers) {
      Step(
          "stop the clients of cluster {:x}, and save its keys with \"kvctl export\" if you need "
          "them",
          successor);
    } else {
      Step("make sure that the members of cluster {:x} are shut down", successor);
    }
    if (const Backup* backup = NewerBackup(facts_, best)) return AddRestore(*backup, successor);
    AddForceNewCluster(best, successor);
    if (answers) {
      Step("wait until {} is serving and cluster {:x} has stopped serving", best.name(), successor);
      AddGiveUp(successor);
    }
    AddRejoin();
  }

  // Plans for the case where all reachable members belong to a cluster that has been replaced, and
  // the cluster that replaced it is known only from its backup, `successor`.
  void PlanOldDisks(const Disk& best, const Backup& successor) {
    plan_.verdict = fmt::format(
        "{} was abandoned earlier; the backup contains its successor, cluster {:x} (revision {})",
        DescribeCluster(best.cluster_id()), successor.cluster_id(), successor.log().revision());
    const Position kept = KeptOf(*FindAncestor(successor.ancestors(), best.cluster_id()));
    const Backup* own = NewerBackup(facts_, best);
    const bool disk_has_more = IsNewer(LastOf(best), kept);
    // If neither the old cluster's disks nor its own backup go past the point where it was
    // replaced, there is nothing to choose, so keep the successor.
    if (!disk_has_more && (own == nullptr || !IsNewer(LastOf(*own), kept))) {
      plan_.loss = fmt::format("writes after revision {}", successor.log().revision());
      return AddFindSuccessor(successor.cluster_id(), &successor);
    }
    plan_.loss = "writes that exist only in the other history";
    Step(
        "choose one history, because {} may have writes that the successor lacks",
        disk_has_more ? best.name() : fmt::format("the backup of cluster {:x}", best.cluster_id()));
    Choice(fmt::format("either keep cluster {:x}:", successor.cluster_id()));
    AddFindSuccessor(successor.cluster_id(), &successor);
    Choice(fmt::format("or keep cluster {:x}:", best.cluster_id()));
    Step("make sure that the unreachable members are shut down");
    if (IsQuorum(best, [this](MemberId id) { return HasIntactDisk(id); })) {
      return Step(
          "move the folder {:016x} out of the backup, and start the other members with empty data "
          "directories",
          successor.cluster_id());
    }
    if (own != nullptr) return AddRestore(*own, successor.cluster_id());
    AddForceNewCluster(best, best.cluster_id(), kDiscardNewer);
    AddRejoin();
  }

  void AddFindSuccessor(uint64_t successor, const Backup* backup) {
    Step("if a disk of cluster {:x} still exists, start its member and rerun this command",
         successor);
    if (backup == nullptr) {
      return Step("otherwise it cannot be kept, because no backup of it was found");
    }
    AddPowerOffWarning();
    AddHigherBackups(backup->cluster_id(), backup->log().revision(), backup->ancestors());
    AddRestore(*backup, backup->cluster_id());
  }

  void PlanSeveralClusters(const std::set<uint64_t>& clusters) {
    std::vector<std::string> described;
    for (const uint64_t id : clusters) described.push_back(DescribeCluster(id));
    plan_.verdict = fmt::format("the processes belong to different clusters: {}",
                                fmt::join(described, " and "));
    Step("if an endpoint belongs to an unrelated cluster, rerun this command without it");
    Step(
        "otherwise choose one cluster, because kvd cannot merge them; save the data of the others "
        "with \"kvctl snapshot save\"");
    Step("stop the members of the other clusters, and move their data directories away");
    AddRejoin();
  }

  void PlanOneCluster(const Disk& best) {
    const auto& voters = best.recovery().voter_ids();
    const auto is_corrupt = [](const Disk* disk) { return disk->recovery().state_corrupt(); };
    const bool all_corrupt = std::ranges::all_of(disks_, is_corrupt);
    if (all_corrupt && best.recovery().only_bad_values()) {
      Step(
          "some values are corrupt. As soon as the cluster has a leader, delete the keys that "
          "\"kvctl export --skip-unreadable\" skips, and compact the history");
    } else if (all_corrupt) {
      plan_.verdict = fmt::format("all responding members of cluster {:x} have corrupt data",
                                  best.cluster_id());
      if (!UnknownDisks().empty()) {
        Step("if another disk still exists, start its member and rerun this command");
        AddPowerOffWarning();
      }
      return PlanAroundCorruption(best);
    }
    std::set<MemberId> running;
    for (const Disk* disk : disks_) {
      if (disk->state() == kvd::v1::STATE_MEMBER) running.insert(disk->member_id());
    }
    if (const MemberId leader = WorkingLeader(); leader != 0) {
      plan_.verdict = fmt::format("cluster {:x} has a leader ({}) and needs no recovery",
                                  best.cluster_id(), MemberName(best, leader));
      return AddLaterBackups(best);
    }
    if (std::ranges::any_of(disks_, &Disk::leader_id)) {
      plan_.verdict =
          fmt::format("cluster {:x} has a leader, but cannot complete writes", best.cluster_id());
      return Step(
          "start the members that are down, and check the disks that \"kvctl status\" reports");
    }
    const auto runs = [&running](MemberId id) { return running.contains(id); };
    const auto count = std::count_if(voters.begin(), voters.end(), runs);
    if (IsQuorum(best, runs)) {
      plan_.verdict =
          fmt::format("{} of the {} voters of cluster {:x} are running and can elect a leader",
                      count, voters.size(), best.cluster_id());
      AddLaterBackups(best);
      if (voters.size() == 1) {
        return Step(
            "wait: a single voter first checks with the other listed processes that its disk is "
            "not an old copy. {}",
            on_kubernetes() ? "If a machine is permanently lost, delete its pod"
                            : "It waits up to two minutes for those that are down. To avoid that, "
                              "remove them from --join");
      }
      Step(
          "wait a moment; if no leader appears, check the network between the members, and their "
          "logs");
      Step("if their addresses have changed, restart them with the new list of members");
      return;
    }
    std::set<std::string> absent;
    for (const MemberId id : voters) {
      if (runs(id)) continue;
      const std::string name = MemberName(best, id);
      const auto peer = std::ranges::find(facts_.processes(), name, &Process::name);
      absent.insert(peer == facts_.processes().end() ? name + " (address unknown)"
                                                     : DescribeAbsent(*peer));
    }
    plan_.verdict = fmt::format(
        "cluster {:x} has lost its quorum: only {} of {} voters are running; missing: {}",
        best.cluster_id(), count, voters.size(), fmt::join(absent, ", "));
    if (!IsQuorum(best, [this](MemberId id) { return HasIntactDisk(id); })) {
      return PlanLostQuorum(best);
    }
    Step(
        "enough disks exist for a quorum: fix the problems that the halted members report, and "
        "restart them");
  }

  void PlanLostQuorum(const Disk& best) {
    const kvd::v1::RecoveryDetails& details = best.recovery();
    const int64_t revision = best.log().revision();
    const Position last = LastOf(best);
    const Backup* backup = NewerBackup(facts_, best);
    if (backup == nullptr && details.log_empty() && details.log_corrupt()) {
      plan_.loss = "all writes that are not in a snapshot";
      Step("keep the data directory of {}: its writes are in a log that kvd cannot read",
           best.name());
      return Step(
          "start the missing members if their disks still exist; otherwise restore a snapshot into "
          "a new directory");
    }
    if (backup == nullptr && details.log_empty()) {
      Step(
          "start the missing members if their disks still exist: no running member has received "
          "any data yet");
      Step("otherwise move all data directories away, and restore a backup");
      return;
    }
    const auto [copy, witness] = FindOldCopy(best);
    if (copy == nullptr) {
      Step(
          "if enough of the missing disks still exist, start their members and stop here; no data "
          "is lost. If a member exits with I/O errors, first wait to see whether they are "
          "transient");
    }
    AddPowerOffWarning();
    AddLaterBackups(best);
    AddChoiceOfTimelines(best);
    if (details.state_corrupt() && !details.only_bad_values()) return PlanAroundCorruption(best);
    if (backup != nullptr) {
      plan_.loss = fmt::format("writes that were not uploaded, after entry {} (revision {})",
                               LastOf(*backup).index, backup->log().revision());
      Step("restore the backup, which is newer than the disk of {} (revision {})", best.name(),
           revision);
      AddRestore(*backup, best.cluster_id());
      Step(
          "if the backup is corrupt and cannot be restored past revision {}, recover from the disk "
          "of {} instead (see docs/operate/recovery.md)",
          revision, best.name());
      return;
    }
    if (copy != nullptr) return PlanOldCopy(*copy, *witness, best);
    plan_.survivor = best.name();
    plan_.cluster_id = best.cluster_id();
    const auto is_missing = [this](MemberId id) { return !HasIntactDisk(id); };
    // Acknowledged writes can be lost only if the missing members could have formed a quorum by
    // themselves.
    plan_.loss = IsQuorum(best, is_missing)
                     ? fmt::format(
                           "writes that the others acknowledged without {}, after entry {} "
                           "of term {} (revision {})",
                           best.name(), last.index, last.term, revision)
                     : fmt::format("nothing: every majority includes {}",
                                   disks_.size() == 1 ? best.name() : "a running member");
    if (details.log_corrupt()) {
      plan_.loss =
          fmt::format("writes after entry {}, which may have been on the corrupt disk of {}",
                      last.index, best.name());
      Step("copy the data directory of {}, because the next step replaces its files", best.name());
    }
    Step("create a new cluster from {}, which has the newest reachable data:", best.name());
    AddForceNewCluster(best, best.cluster_id(), details.log_corrupt() ? kDiscardNewer : "");
    for (const Disk* disk : disks_) {
      if (disk == &best || !disk->recovery().log_corrupt()) continue;
      Step("once {} is serving, stop {}, and move its data directory away", best.name(),
           disk->name());
    }
    AddRejoin();
  }

  // If the backup has forked into several histories (timelines), offers to restore each one that
  // might continue the log of `best`.
  void AddChoiceOfTimelines(const Disk& best) {
    for (const Backup& timeline : facts_.backups()) {
      if (timeline.foreign() || !IsNewerTimeline(facts_, timeline, best)) continue;
      Choice(
          fmt::format("if timeline {:x} has your writes, restore it and skip the remaining steps:",
                      timeline.cluster_id()));
      AddRestore(timeline, best.cluster_id());
    }
    const bool added_choice = !indent_.empty();
    if (added_choice) Choice("otherwise:");
  }

  // Detects that a cluster's only voter was started from an old copy of its data directory. Returns
  // that voter's disk and the newest of the other disks, or two nulls. This case needs its own
  // plan, because the voter may have accepted new writes, so comparing log positions is
  // meaningless.
  std::pair<const Disk*, const Disk*> FindOldCopy(const Disk& best) const {
    const Disk* copy = nullptr;
    const Disk* other = nullptr;
    for (const Disk* disk : disks_) {
      if (disk->recovery().stale() && IsSoleVoter(*disk, disk->member_id())) {
        copy = disk;
      } else if (other == nullptr || IsNewer(LastOf(*disk), LastOf(*other))) {
        other = disk;
      }
    }
    if (copy == nullptr || other == nullptr || other->recovery().log_empty()) return {};
    // Ignore the copy if a newer disk shows that it has since ceased to be the only voter.
    if (copy != &best && !IsSoleVoter(*other, copy->member_id())) return {};
    return {copy, other};
  }

  void PlanOldCopy(const Disk& copy, const Disk& witness, const Disk& best) {
    plan_.verdict = fmt::format(
        "the history of cluster {:x} may have forked: its only voter, {}, has started from an old "
        "copy of its disk, which lacks acknowledged writes that {} has",
        copy.cluster_id(), copy.name(), witness.name());
    plan_.loss = "writes that exist only in the other history";
    Step("copy the data directories of {} and {}, because kvd cannot merge two histories",
         copy.name(), witness.name());
    const auto keep = [&](const Disk& disk) {
      const bool discards = &disk != &best || disk.recovery().log_corrupt();
      AddForceNewCluster(disk, disk.cluster_id(), discards ? kDiscardNewer : "");
      AddRejoin();
    };
    Choice(fmt::format("either keep {}, and lose any writes that {} accepted on the old copy:",
                       witness.name(), copy.name()));
    keep(witness);
    Choice(fmt::format(
        "or keep {}, and lose the writes that only {} has from after the copy was made:",
        copy.name(), witness.name()));
    keep(copy);
  }

  // Plans a recovery from other sources, because `best` has the newest log but a corrupt state.
  void PlanAroundCorruption(const Disk& best) {
    std::vector<const Disk*> corrupt = disks_;
    std::erase_if(corrupt, [](const Disk* disk) { return !disk->recovery().state_corrupt(); });
    std::ranges::sort(corrupt, {}, [](const Disk* disk) { return disk->log().revision(); });
    Step(
        "stop client writes, and export the readable keys from each member that is still serving:");
    for (const Disk* disk : corrupt) {
      Step("kvctl --endpoints {} export --skip-unreadable > {}",
           ShellQuoted(fmt::format("{}", fmt::join(disk->client_urls(), ","))),
           ShellQuoted(disk->name() + ".jsonl"));
    }
    Step(
        "then restart one of them, because a restart rewrites some small files; if \"kvctl "
        "status\" soon shows no corruption, stop here");
    Facts intact;
    for (const Process& process : facts_.processes()) {
      if (!process.node_status().recovery().state_corrupt()) *intact.add_processes() = process;
    }
    const Disk* disk = NewestDisk(intact, best.cluster_id());
    if (disk != nullptr && disk->recovery().log_empty()) disk = nullptr;
    // Prefer the backup if it is newer than the best intact disk. If there is no such disk, compare
    // it with an empty log.
    Disk empty = best;
    empty.clear_log();
    if (const Backup* backup = NewerBackup(facts_, disk == nullptr ? empty : *disk)) {
      plan_.loss = fmt::format("writes after revision {}, unless an export has them",
                               backup->log().revision());
      return AddRestore(*backup, best.cluster_id());
    }
    if (disk == nullptr) {
      plan_.loss =
          "without a snapshot: the unreadable keys, and all users, roles, leases and history";
      Step("stop all members, and move their data directories away");
      Step(
          "if you have a recent enough snapshot, restore it (see docs/operate/backup.md) and stop "
          "here");
      Step("otherwise start a new cluster; if the old one had users, create and enable them first");
      Step(
          "run \"kvctl import FILE\" for each export, in the order above; an older export may "
          "bring back deleted keys");
      return Step("restart all clients, because revisions start over at 1");
    }
    plan_.loss =
        fmt::format("writes after entry {}, unless an export has them", LastOf(*disk).index);
    Step("stop {}, and move its data directory away", best.name());
    AddForceNewCluster(*disk, best.cluster_id(), kDiscardNewer);
    AddRejoin();
  }

  void AddPowerOffWarning() {
    Step(
        "otherwise, first make sure that the unreachable members are shut down. kvd cannot tell a "
        "dead member from a partitioned one, and if they are still running, two clusters will "
        "accept writes (split brain)");
  }

  // Warns of backups that may have writes that the cluster of `disk` lacks: those of a predecessor
  // that kept writing after it was replaced, and those of other clusters with a higher revision.
  void AddLaterBackups(const Disk& disk) {
    for (const Backup& backup : facts_.backups()) {
      const kvd::v1::Ancestor* ancestor =
          FindAncestor(disk.recovery().ancestors(), backup.cluster_id());
      if (ancestor == nullptr || !IsNewer(LastOf(backup), KeptOf(*ancestor))) continue;
      Step(
          "the backup of the former cluster {0:x} may have writes that cluster {1:x} lacks; if you "
          "need them, find them with \"kvctl backup history\" and --cluster-id {0:x}",
          backup.cluster_id(), disk.cluster_id());
    }
    AddHigherBackups(disk.cluster_id(), disk.log().revision(), disk.recovery().ancestors());
  }

  // Warns of unrelated clusters whose backups have a higher revision, because they may hold the
  // real data. The cluster `cluster_id` could be a leftover from before a restore, or could have
  // been created empty after all disks were lost.
  void AddHigherBackups(uint64_t cluster_id, int64_t revision,
                        const recovery::Ancestors& ancestors) {
    for (const Backup& backup : facts_.backups()) {
      if (IsSameCluster(backup.cluster_id(), cluster_id) || revision >= backup.log().revision()) {
        continue;
      }
      if (FindAncestor(ancestors, backup.cluster_id()) != nullptr) continue;
      Step(
          "check the backup of cluster {0:x}, which has the higher revision {1}. If that is your "
          "newest data, restore it with --cluster-id {0:x} (see docs/operate/backup.md) and stop "
          "here",
          backup.cluster_id(), backup.log().revision());
    }
  }

  void AddForceNewCluster(const Disk& disk, uint64_t replaced_cluster_id,
                          std::string_view suffix = "") {
    for (const Backup& backup : facts_.backups()) {
      if (IsNewerTimeline(facts_, backup, disk)) suffix = kDiscardNewer;
    }
    const auto has_error = [](const Backup& backup) { return !backup.error().empty(); };
    if (suffix.empty() && std::ranges::any_of(facts_.backups(), has_error)) {
      Step(
          "kvd rejects the request below if the backup may have newer writes that it cannot read. "
          "If you can, fix the backup and rerun this command. To discard those writes instead, use "
          "{} in place of {}",
          NewForceRequest(disk, replaced_cluster_id, kDiscardNewer),
          NewForceRequest(disk, replaced_cluster_id, suffix));
    }
    if (!on_kubernetes()) {
      return Step("restart {0} with its usual flags and --force-new-cluster={0}={1}", disk.name(),
                  NewForceRequest(disk, replaced_cluster_id, suffix));
    }
    AddHelmUpgrade(
        fmt::format("--set recovery.forceNewCluster.pod={} --set-string "
                    "recovery.forceNewCluster.cluster={} --set restore.enabled=false",
                    disk.name(), NewForceRequest(disk, replaced_cluster_id, suffix)));
    Step("kubectl -n {} delete pod {}", deployment_.kubernetes_namespace(), disk.name());
  }

  void AddRejoin() {
    if (on_kubernetes()) return Step("the other pods then join automatically");
    if (deployment_.discovers()) {
      return Step("then start the other members, which join automatically; restart any that exit");
    }
    Step(
        "then add each other member with \"kvctl member add NAME --peer-urls=URL\", move its data "
        "directory away, and start it with --initial-cluster-state=existing");
  }

  void AddGiveUp(uint64_t cluster_id) {
    const std::set<std::string> names = NamesIn(cluster_id);
    if (on_kubernetes()) {
      for (const std::string& name : names) AddForget(name, cluster_id);
    } else if (!names.empty()) {
      Step("stop {}, and move each data directory away", fmt::join(names, ", "));
    }
  }

  // Adds the steps that restore `backup`. On Kubernetes, the pods remember which cluster they
  // belong to, so the steps also make them forget that cluster. Its ID is taken to be `current` if
  // the facts don't have it.
  void AddRestore(const Backup& backup, uint64_t current) {
    if (on_kubernetes()) return AddRestoreOfPods(backup, current);
    Step("stop all members, and move their data directories away. Then run this on {}:",
         facts_.self().name());
    Step("kvctl backup restore {} --data-dir {}", RestoreArguments(backup),
         ShellQuoted(deployment_.data_dir()));
    if (deployment_.restores()) {
      Step("remove --restore-from and the other --restore-* flags on all members");
    }
    Step("start all members{}. They wait for each other, so list only machines that exist",
         deployment_.discovers() ? "" : " with --initial-cluster-state=new");
  }

  void AddRestoreOfPods(const Backup& backup, uint64_t current) {
    const std::string& pod_namespace = deployment_.kubernetes_namespace();
    if (!disks_.empty()) {
      Step(
          "the next commands detach the pods' volumes, so verify the backup first, and continue "
          "only if that succeeds:");
      Step("kubectl -n {} exec {} -- kvctl backup verify {} --scratch-dir {}", pod_namespace,
           facts_.self().name(), RestoreArguments(backup), ShellQuoted(deployment_.data_dir()));
    }
    // Escape commas and backslashes, because Helm splits the value of --set at commas.
    const std::string url = absl::StrReplaceAll(backup.url(), {{"\\", "\\\\"}, {",", "\\,"}});
    AddHelmUpgrade(fmt::format(
        "--set restore.enabled=true --set {} --set-string restore.source.clusterId={:x} "
        "--set restore.source.revision={} --set restore.source.time= "
        "--set restore.source.upload=false --set restore.source.pvc.claim= "
        "--set recovery.forceNewCluster.pod= --set recovery.forceNewCluster.cluster=",
        ShellQuoted("restore.source.url=" + url), backup.cluster_id(),
        backup.complete() ? 0 : backup.log().revision()));
    // Delete all pods first. Otherwise a pod with a new volume could be scheduled on the node that
    // holds another pod's volume.
    Step("kubectl -n {0} delete $(kubectl -n {0} get pod -o name | grep -x 'pod/{1}-[0-9]*')",
         pod_namespace, deployment_.kubernetes_statefulset());
    std::string pods_to_delete;
    for (const Disk* disk : disks_) {
      // Set the Retain policy, so that deleting the claim keeps the volume and its data.
      Step(
          "kubectl patch pv \"$(kubectl -n {} get pvc data-{} -o jsonpath={{.spec.volumeName}})\" "
          "-p {}",
          pod_namespace, disk->name(), R"('{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}')");
      Step("kubectl -n {} delete pvc data-{} --wait=false", pod_namespace, disk->name());
      pods_to_delete += " " + disk->name();
    }
    if (!pods_to_delete.empty()) Step("kubectl -n {} delete pod{}", pod_namespace, pods_to_delete);
    // The marker names no cluster if it was lost together with the namespace.
    const uint64_t lost = facts_.has_marked_cluster_id() ? facts_.marked_cluster_id() : current;
    if (lost == 0) return Step("the pods then restore the backup and become ready");
    Step("repeat the next command until it succeeds, or until the pods are ready without it:");
    AddForget(facts_.self().name(), lost);
  }

  void AddForget(const std::string& pod, uint64_t cluster_id) {
    Step("kubectl -n {} exec {} -- kvctl recover forget {:x}", deployment_.kubernetes_namespace(),
         pod, cluster_id);
  }

  // Adds a `helm upgrade` step. Members don't know the name of the Helm release, so the step
  // assumes that it matches the StatefulSet's name and tells the operator to check.
  void AddHelmUpgrade(std::string_view values) {
    Step(
        "if kvd is a subchart, or its Helm release is not named {}, do not run the next command. "
        "Instead, set its values where you set kvd's other values",
        deployment_.kubernetes_statefulset());
    std::string installed = deployment_.helm_chart();
    if (installed.empty()) installed = fmt::format("kvd-{}.tgz", facts_.self().version());
    std::string chart = ShellQuoted(installed);
    if (installed.starts_with("oci://")) {
      const size_t colon = installed.rfind(':');
      chart = fmt::format("{} --version {}", ShellQuoted(installed.substr(0, colon)),
                          ShellQuoted(installed.substr(colon + 1)));
    } else {
      Step(
          "{} is the installed chart; another version could change the image. Take the file from "
          "that release, or run \"helm package helm/kvd\" in the checkout that you installed from",
          chart);
    }
    Step("helm upgrade {} {} -n {} --reuse-values {}", deployment_.kubernetes_statefulset(), chart,
         deployment_.kubernetes_namespace(), values);
  }

  const Facts& facts_;
  const Facts::Deployment& deployment_ = facts_.deployment();
  const std::vector<const Disk*> disks_ = recovery::ResponsesWithLog(facts_);
  RecoveryPlan plan_;
  std::string indent_;
};

}  // namespace

Facts WithoutDuplicates(Facts facts) {
  std::vector<Process> processes;
  for (const Process& process : facts.processes()) {
    const auto covers = [&](const Process& other) { return IsCoveredBy(process, other); };
    if (std::ranges::any_of(processes, covers)) continue;
    std::erase_if(processes, [&](const Process& other) { return IsCoveredBy(other, process); });
    processes.push_back(process);
  }
  std::vector<Backup> backups;
  for (const Backup& backup : facts.backups()) {
    const auto known = std::ranges::find_if(backups, [&](const Backup& other) {
      return other.url() == backup.url() && other.cluster_id() == backup.cluster_id();
    });
    if (known == backups.end()) {
      backups.push_back(backup);
    } else {
      const bool foreign = known->foreign() || backup.foreign();
      if (LastOf(*known) < LastOf(backup)) *known = backup;
      known->set_foreign(foreign);
    }
  }
  facts.mutable_processes()->Assign(processes.begin(), processes.end());
  facts.mutable_backups()->Assign(backups.begin(), backups.end());
  return facts;
}

RecoveryPlan PlanRecovery(const Facts& facts) { return RecoveryPlanner(facts).Plan(); }

}  // namespace kv::kvctl
