#include "server/member/start_plan.h"

#include <absl/strings/strip.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <array>

#include "base/quoting.h"
#include "base/status.h"
#include "base/timeline_id.h"
#include "server/member/old_directories.h"
#include "server/member/repair/recheck.h"
#include "server/replica/forward.h"
#include "storage/disk/disk_error.h"

namespace kv {
namespace {

using cluster::State;
using Step = StartPlan::Step;

// Returns the plan for an error that a restart can't fix. Exit status 2 tells the init system not
// to retry.
StartPlan RefusePermanently(std::string reason) {
  return {.step = Step::kRefuse, .reason = std::move(reason), .exit_status = 2};
}

// Returns the plan for a data directory that is unreadable, inconsistent or at odds with the
// settings. With discovery the process halts, because exiting would only cause a restart loop.
StartPlan CannotUse(const absl::Status& error, const StartOptions& config) {
  const std::string text(Message(error));
  if (!IsTransientDiskError(error)) {
    return {.step = config.member.discovery ? Step::kHalt : Step::kRefuse,
            .reason = text,
            .unreadable = IsDiskError(error) && absl::IsUnavailable(error)};  // An I/O call failed.
  }
  return {.step = Step::kHalt,
          .reason =
              text + "; kvd retries the read and recovers automatically if the error is transient",
          .unreadable = true};
}

// Fails if the identity contradicts the settings or the other files.
absl::Status CheckIdentity(const DiskFacts& facts, const StartOptions& config) {
  const cluster::Identity& identity = facts.identity;
  const State state = identity.state;
  const bool renamed = state != State::kBlank && identity.name != config.member.name;
  const auto& list =
      config.member.discovery ? config.member.discovery->join_list : config.member.initial_cluster;
  const bool listed = std::ranges::count(list, identity.name, &cluster::ListedMember::name) > 0;
  // Allow a rename if the peer list no longer has the old name. With --join, the name defaults to
  // the host name, so it changes when the member moves to another machine.
  const bool has_moved = identity.initialized && !list.empty() && !listed;
  if (config.member.discovery && renamed && !has_moved) {
    return FailedPrecondition(
        "{} contains the data of \"{}\", but this member is \"{}\"; start each member with its own "
        "volume",
        config.storage.data_dir, identity.name, config.member.name);
  }
  if (identity.claimed_by != 0 && !OverridesClaim(config.force, identity, identity.claimed_by))
    return absl::FailedPreconditionError(DescribeClaim(identity, config.member, config.storage));
  if (state == State::kRemoved && !config.member.discovery) {
    return FailedPrecondition(
        "this member was removed from its cluster and cannot rejoin: member={:x} cluster={:x}; "
        "move {} away and add a new member with \"kvctl member add {}\"",
        identity.member_id, identity.cluster_id, config.storage.data_dir, config.member.name);
  }
  if (state == State::kStale && !config.member.discovery &&
      facts.repair_record.log_corruption.empty()) {
    if (identity.superseded_by != 0) {
      return FailedPrecondition("cluster {:x} was replaced by cluster {:x}; {}",
                                identity.cluster_id, identity.superseded_by,
                                StaleNextStep(identity, config.member, config.storage));
    }
    return FailedPrecondition("{} is missing acknowledged writes of member {:x}: {}",
                              config.storage.data_dir, identity.member_id,
                              StaleNextStep(identity, config.member, config.storage));
  }
  if ((state == State::kBlank || state == State::kPromised) && facts.has_member) {
    return FailedPrecondition(
        "{} has the state {}, but {} exists, so one of them is from another disk; restore the "
        "correct one, or start with an empty data directory",
        config.storage.Path("identity"), ToString(state), config.storage.Path("member"));
  }
  if (state == State::kPromised && config.bootstrap.cluster_exists &&
      !cluster::HoldsBackup(identity.record->initial_members())) {
    return FailedPrecondition(
        "{} records an unfinished bootstrap; finish it with --initial-cluster-state=new, or empty "
        "the data directory to join another cluster",
        config.storage.Path("identity"));
  }
  if (state == State::kMember && renamed && listed) {
    return FailedPrecondition(
        "{} contains the data of member \"{}\", which is also in --initial-cluster, but this "
        "member is \"{}\"; correct --data-dir or --name",
        config.storage.data_dir, identity.name, config.member.name);
  }
  return absl::OkStatus();
}

// Returns a command that moves the contents of `dir` and leaves the directory itself, because it
// may be a mount point or kvd may be unable to recreate it.
std::string MoveFilesCommand(const std::string& dir, const std::string& aside) {
  return fmt::format("mkdir -m 700 {1} && mv {0}/* {1}", ShellQuoted(dir), ShellQuoted(aside));
}

// Handling of a single-member cluster whose settings list other members.

// Returns the operator's instructions, with each command on its own indented line.
std::string HowToKeepOrDiscard(const StartOptions& config, uint64_t cluster_id,
                               const std::vector<std::string>& client_urls) {
  const std::string aside = fmt::format("{}-{:x}", config.storage.data_dir, cluster_id);
  const std::string move = MoveFilesCommand(config.storage.data_dir, aside);
  return fmt::format(
      "{dir} contains a single-member cluster with data, but {flag} lists other members. The data "
      "is unchanged, and kvd will serve it again if you revert the settings. You may need to run "
      "the commands below as root.\n"
      "To keep the data in the new cluster, follow these steps on one machine only. If that "
      "cluster is already running, copy the keys with \"kvctl export\" and \"kvctl import\" "
      "instead.\n"
      "1. Start kvd with the previous settings, stop all writers, and save a snapshot. Add TLS and "
      "authentication flags if needed.\n"
      "    kvctl --endpoints={endpoints} snapshot save {backup}\n"
      "2. Stop kvd, move its files aside, and restore the snapshot.\n"
      "    {move}\n"
      "    kvctl snapshot restore {backup} --data-dir={quoted_dir} --bump-revision=0\n"
      "3. Start kvd with the new settings. The cluster starts with this data once all members are "
      "running.\n"
      "To discard the data, move the files aside and restart kvd.\n"
      "    {move}",
      fmt::arg("dir", config.storage.data_dir),
      fmt::arg("quoted_dir", ShellQuoted(config.storage.data_dir)),
      fmt::arg("flag", config.member.discovery ? "--join" : "--initial-cluster"),
      fmt::arg("endpoints", ShellQuotedList(client_urls)),
      fmt::arg("backup", ShellQuoted(aside + ".db")), fmt::arg("move", move));
}

// Whether this directory was bootstrapped as a single-member cluster, while the current settings
// describe a different cluster with several members.
bool BootstrappedAloneButListsOthers(const StartOptions& config,
                                     const cluster::Identity& identity) {
  const bool forced = identity.supersedes != 0 || config.force.cluster_id == identity.cluster_id;
  if (identity.state != State::kMember || !identity.bootstrapped_alone() || forced) return false;
  const cluster::InitialMember& initial_member = identity.record->initial_members(0);
  const bool renamed = initial_member.name() != config.member.name;
  if (config.member.discovery) {
    // If the member has no data yet and has kept its name, assume that the current --join list
    // created this cluster, so there is no conflict.
    return !config.member.discovery->in_stateful_set() && (identity.initialized || renamed);
  }
  if (config.member.initial_cluster.size() < 2) return false;
  const auto listed = std::ranges::find(config.member.initial_cluster, initial_member.name(),
                                        &cluster::ListedMember::name);
  if (listed == config.member.initial_cluster.end()) return true;
  // The data belongs to another listed member. CheckIdentity reports that error.
  if (renamed) return false;
  // Accept a cluster that was restored from a backup on a correctly listed member, because the
  // operator may add the other members later.
  return initial_member.backup().empty() ||
         !std::ranges::equal(listed->peer_urls, initial_member.peer_urls());
}

// Handles a single-member cluster whose settings now list other members: moves it aside if it was
// never used, and otherwise refuses to start. Returns nullopt if this case does not apply.
std::optional<StartPlan> DecideForClusterOfOne(const DiskFacts& facts, const StartOptions& config) {
  const cluster::Identity& identity = facts.identity;
  StartPlan give_up{Step::kGiveUp,
                    fmt::format("discarding the single-member cluster because it was never written "
                                "to and the settings list other members: cluster={:x} data-dir={}",
                                identity.cluster_id, config.storage.data_dir)};
  // If a crash interrupted an earlier kGiveUp, finish it.
  if (identity.state == State::kMember && !facts.has_member && facts.moved_aside) return give_up;
  if (!BootstrappedAloneButListsOthers(config, identity)) return std::nullopt;
  if (IsTransientDiskError(facts.state_error)) return CannotUse(facts.state_error, config);
  std::optional<MemberRecord> self;
  if (identity.initialized) {
    // Never discard corrupt data, because it may look empty when it is not.
    if (!facts.holds || !facts.log_error.ok() || !facts.repair_record.state_corruption.empty())
      return std::nullopt;
    const raft::Members members = cluster::MembersIn(*facts.holds);
    self = RecordOf(members, identity.member_id);
    // There is no conflict if the cluster was created with discovery or has ever had other members.
    if (!self || self->managed || members.All().size() > 1 || !members.removed.empty())
      return std::nullopt;
  }
  if (!config.bootstrap.initial_cluster_error.ok())
    return RefusePermanently(std::string(Message(config.bootstrap.initial_cluster_error)));
  if (!self || (!cluster::HoldsBackup(identity.record->initial_members()) && !facts.was_written))
    return give_up;
  return RefusePermanently(HowToKeepOrDiscard(config, identity.cluster_id, self->client_urls));
}

// Planning for a data directory that has no log and no state yet.

// Fails if `backup`, the content of restore/, contradicts the settings or the bootstrap record.
absl::Status CheckRestoredBackup(const std::string& backup, const DiskFacts& facts,
                                 const StartOptions& config) {
  const cluster::Identity& identity = facts.identity;
  // With --restore-from, the bootstrap coordinator (the first initial member) may replace its own
  // uncommitted proposal, so treat its directory like a blank one.
  const bool proposes_again = identity.state == State::kPromised && !config.restore.from.empty() &&
                              identity.record->initial_members(0).name() == identity.name;
  if (identity.state == State::kBlank || proposes_again) {
    if (backup.empty() || !config.restore.fetches_backup() ||
        facts.restored_from == config.restore.from)
      return absl::OkStatus();
    return FailedPrecondition(
        "there are two backups: --restore-from={}, and one that was restored into {} ({}). To use "
        "the restored one, remove the --restore-* flags on all members. To discard it, empty the "
        "data directory",
        config.restore.from, config.storage.data_dir, backup);
  }
  const cluster::InitialMember* self =
      identity.record ? cluster::FindInitialMember(*identity.record, identity.name) : nullptr;
  const std::string promised = self == nullptr ? "" : self->backup();
  if (promised == backup) return absl::OkStatus();
  if (!promised.empty()) {
    return FailedPrecondition(
        "{} records a bootstrap from a backup ({}), but {} no longer contains that backup; empty "
        "the data directory and restore the backup again",
        config.storage.data_dir, promised, config.storage.Path("restore"));
  }
  // Allow an unexpected backup in two cases. If the node has joined an existing cluster, Bootstrap
  // decides what to do with it. If the node is the only initial member, the backup came from a
  // forced recovery or from the --restore-from of an earlier release.
  if (identity.state == State::kMember && (!identity.record || identity.bootstrapped_alone()))
    return absl::OkStatus();
  return FailedPrecondition(
      "{} contains a backup to restore, but its state is already {}; restore into an empty data "
      "directory",
      config.storage.data_dir, ToString(identity.state));
}

StartPlan DecideWithoutData(const DiskFacts& facts, const StartOptions& config) {
  // kvd retries an interrupted restore only if it began that restore itself. An identity file shows
  // that it did, because kvctl refuses to restore into a directory that has one.
  const bool retries_restore =
      !config.restore.from.empty() ||
      (config.restore.on_total_loss == OnTotalLoss::kRestore && !facts.identity.node_uuid.empty());
  if (!facts.restore_error.ok()) return CannotUse(facts.restore_error, config);
  if (facts.restore_interrupted && (!retries_restore || facts.restore)) {
    return CannotUse(
        FailedPrecondition(
            "{} was left by an interrupted restore; run the restore again, or remove the "
            "directory to start without the backup",
            config.storage.Path(kUnfinishedRestore)),
        config);
  }
  const std::string backup = facts.restore ? facts.restore->Describe() : "";
  if (const absl::Status fits = CheckRestoredBackup(backup, facts, config); !fits.ok())
    return CannotUse(fits, config);
  if (CrashedBeforeFetchingBackup(facts, config)) {
    return {Step::kGiveUp,
            "discarding an unfinished cluster because the backup from --restore-from is missing"};
  }
  std::string reason = "data directory is empty; ";
  if (facts.restore) {
    reason = fmt::format("data directory contains a restored backup of {} for a new cluster: {}",
                         OriginOf(facts.restore->cluster_id), backup);
  } else if (config.bootstrap.cluster_exists || facts.identity.state == State::kMember) {
    reason += "joining the existing cluster";
  } else {
    if (config.member.discovery) reason += "joining the cluster if a member responds, otherwise ";
    reason += config.restore.from.empty() ? "bootstrapping a new cluster"
                                          : "bootstrapping a cluster from --restore-from";
    if (MustCheckBackup(config.restore)) reason += ", unless there is a backup under --backup-url";
  }
  return {.step = Step::kBootstrap, .reason = reason, .removes_restore = facts.restore_interrupted};
}

// Planning for a data directory that has, or had, a member's data.

// Whether restore/ is merely left over from a crash. That is so if a forced recovery wrote it (such
// a backup has no SHA-256), or if the member was created from it and has not run since. Any other
// backup came from an operator, who expects it to be used.
bool IsLeftOver(const RestoreOptions& restore, const DiskFacts& facts) {
  if (restore.sha256.empty()) return true;
  const cluster::Identity& identity = facts.identity;
  // With a chosen first revision, the comparison below would hold for any backup.
  if (restore.from_clock &&
      (!identity.record ||
       std::ranges::count(identity.record->initial_members(), restore.Describe(),
                          &cluster::InitialMember::backup) == 0))
    return false;
  return facts.voting_error().ok() && facts.holds &&
         cluster::ToPosition(facts.holds->last()) == cluster::kRestoredPosition &&
         facts.holds->revision() ==
             restore.revision + static_cast<Revision>(RevisionJump(restore, identity));
}

// Whether the directory certainly holds neither cluster `wanted` nor a cluster restored from it.
bool IsUnrelatedTo(uint64_t wanted, const DiskFacts& facts) {
  const cluster::Identity& identity = facts.identity;
  if (IsSameCluster(identity.cluster_id, wanted)) return false;
  // A member whose state is corrupt or has not arrived yet can't tell where its cluster came from.
  if (!facts.holds || !facts.repair_record.state_corruption.empty() ||
      cluster::ToPosition(facts.holds->last()) == cluster::kBootstrapPosition)
    return false;
  if (facts.sources.empty()) return !MayHaveUnrecordedRestore(facts);
  // A full list may have dropped its oldest entries.
  return facts.sources.size() < RestoreRecord::kSourcesMax &&
         std::ranges::none_of(
             facts.sources,
             [wanted](const SourceCluster& source) {
               return IsSameCluster(source.cluster_id, wanted);
             });
}

// Fails if --restore-cluster-id asks for a restore that this member's old data would prevent.
absl::Status CheckRestoreClusterId(const DiskFacts& facts, const StartOptions& config) {
  const uint64_t wanted = config.restore.from_cluster_id;
  // A member that was removed or replaced doesn't serve its old data anyway.
  const bool would_serve =
      facts.identity.state == State::kMember && facts.identity.superseded_by == 0;
  if (wanted == 0 || !would_serve || !IsUnrelatedTo(wanted, facts)) return absl::OkStatus();
  const std::string& dir = config.storage.configured_dir();
  return FailedPrecondition(
      "--restore-cluster-id={0:x} asks for a restore, but {1} contains the data of cluster {2:x}, "
      "which was not restored from cluster {0:x}. Nothing was changed. Next: to restore, {3}. To "
      "keep cluster {2:x} instead, {4}",
      wanted, dir, facts.identity.cluster_id,
      config.member.in_stateful_set()
          ? "start all pods with new, empty volumes"
          : "stop all members, move the files out of their data directories, and start them again",
      config.member.in_stateful_set()
          ? "remove the --restore-* flags (restore.enabled=false in the Helm chart)"
          : "remove the --restore-* flags");
}

// Decides how a member with data proceeds, once any log or identity corruption is confirmed.
StartPlan DecideResumeOrRejoin(const DiskFacts& facts, const StartOptions& config) {
  const cluster::Identity& identity = facts.identity;
  const absl::Status& error = facts.voting_error();
  const std::string who =
      fmt::format("member {:x} of cluster {:x}", identity.member_id, identity.cluster_id);
  if (identity.state == State::kRemoved) {
    return {Step::kRejoin,
            who + " was removed; it can rejoin " +
                (config.member.in_stateful_set() ? "when the desired member count includes its pod"
                                                 : "only with an empty data directory")};
  }
  // After a fork, --force-new-cluster must name the successor cluster.
  const bool forked = identity.superseded_by != 0;
  const bool force_requested =
      config.force.cluster_id == (forked ? identity.superseded_by : identity.cluster_id);
  const bool rejected_before =
      std::ranges::count(facts.rejected_force_requests, config.force.request) > 0;
  if (force_requested && !rejected_before) {
    for (const absl::Status& part : {error, facts.log_error, facts.state_error}) {
      if (IsTransientDiskError(part)) return CannotUse(part, config);
    }
    return {Step::kForce,
            who + " will continue alone if the other members are lost and have no newer data"};
  }
  if (identity.state == State::kMember && error.ok()) {
    std::string reason = "data directory belongs to " + who;
    if (forked) reason += ", which was abandoned; not serving clients";
    if (!facts.state_error.ok()) reason += "; its state cannot be opened and needs repair";
    if (force_requested) {
      reason +=
          "; --force-new-cluster has no effect because this value was rejected before. Remove the "
          "flag; \"kvctl recover plan\" prints a new value if the quorum is lost";
    }
    return {Step::kResume, reason};
  }
  repair::RepairRecord repair_record = facts.repair_record;
  if (!error.ok()) repair_record.log_corruption = DiskErrorReport::Of(error);
  repair_record.UpdateSuspect(config.member.now());
  // Rejoining discards this member's data. That needs an operator if there is no discovery, if the
  // disk keeps getting corrupted, or if the history has forked.
  const bool needs_operator = !config.member.discovery ||
                              (repair_record.suspect && !repair_record.log_corruption.empty()) ||
                              (forked && identity.state == State::kMember);
  if (!needs_operator)
    return {Step::kRejoin, who + " must not vote again because its data is corrupt or outdated"};
  if (IsTransientDiskError(error)) return CannotUse(error, config);
  return {Step::kHalt, "this member's disk is corrupt, so it must not vote"};
}

StartPlan DecideWithData(const DiskFacts& facts, const StartOptions& config,
                         absl::Duration failing_for) {
  for (const absl::Status& error : {facts.log_error, facts.state_error}) {
    const bool is_member = facts.identity.state == State::kMember;
    if (is_member && !error.ok() && !IsCorruption(error)) return CannotUse(error, config);
  }
  const DiskErrorReport corruption = IsCorruption(facts.voting_error())
                                         ? DiskErrorReport::Of(facts.voting_error())
                                         : DiskErrorReport();
  if (!facts.restore_error.ok() || (facts.restore && !IsLeftOver(*facts.restore, facts))) {
    for (const absl::Status& part :
         {facts.restore_error, facts.voting_error(), facts.state_error}) {
      if (IsTransientDiskError(part)) return CannotUse(part, config);
    }
    return RefusePermanently(RestoreConflictMessage(config.storage.data_dir));
  }
  if (!corruption.empty() && failing_for < repair::TimeToConfirm(corruption)) {
    if (corruption.transient()) return CannotUse(facts.voting_error(), config);
    return {.step = Step::kHalt,
            .reason = "possible disk corruption; retrying the read",
            .unreadable = true};
  }
  if (const absl::Status fits = CheckRestoreClusterId(facts, config); !fits.ok())
    return CannotUse(fits, config);
  StartPlan plan = DecideResumeOrRejoin(facts, config);
  plan.corruption_confirmed = !corruption.empty();
  plan.unreadable |= corruption.transient();
  plan.removes_restore = plan.acts() && (facts.restore || facts.restore_interrupted);
  return plan;
}

// Deciding what an empty node does when there is a continuous backup.

// Returns a verdict that makes the node wait for an operator, with the reason (`finding`), the
// recommended `step` and an `alternative`.
cluster::BackupVerdict WaitBesideBackup(
    const std::string& finding, std::string_view step,
    std::string_view alternative =
        "To start without that backup, restart all members with a new --backup-url (for a file:// "
        "URL, create the directory first), and without any leftover --restore-from") {
  return {
      fmt::format("an operator, because {}. Next: if the members should have data, stop them and "
                  "check their mounts. Otherwise {}. {}",
                  finding, step, alternative)};
}

// Guards against a leftover --restore-from, which must take effect only once. If a cluster has
// already run with this flag, its backup may have newer writes than the restore source, so wait for
// an operator.
cluster::BackupVerdict DecideForRestoreFrom(const std::vector<cluster::BackupEnd>& ends,
                                            const StartOptions& config) {
  const bool has_only_source = ends.size() == 1 && config.restore.from_cluster_id == 0 &&
                               absl::StripSuffix(config.restore.from, "/") ==
                                   absl::StripSuffix(config.restore.backup_url, "/");
  // It is safe to go ahead if the only backup is the restore source itself. A leftover
  // --restore-to-* names a point before that backup began, so the restore would fail rather than
  // lose writes. This holds only with a revision bump, because otherwise the backup begins at
  // exactly that point.
  if (has_only_source && config.restore.options.bump > 0) return {};
  for (const cluster::BackupEnd& end : ends) {
    if (!end.used_restore_setting || end.cluster_id == config.restore.from_cluster_id) continue;
    return WaitBesideBackup(
        fmt::format(
            "--restore-from may be left over from an earlier restore: {} has a backup of {}",
            end.url,
            end.error.empty() ? recovery::DescribeBackup(ToApi(end))
                              : fmt::format("cluster {:x} ({})", end.cluster_id, end.error)),
        "remove the --restore-* flags, and follow \"kvctl recover plan\"",
        has_only_source
            ? fmt::format("To restore anyway, add --restore-cluster-id={:x}", end.cluster_id)
            : fmt::format("To restore anyway and lose that cluster's writes, move the folder "
                          "{:016x} out of the backup",
                          end.cluster_id));
  }
  return {};
}

}  // namespace

// The first rule that applies decides. An etcd directory that kvd cannot convert never gets here,
// because CompleteConfig has already read its member list and rejected it
// (storage/etcd/directory.h).
StartPlan DecideStart(const DiskFacts& facts, const StartOptions& config,
                      absl::Duration failing_for) {
  if (config.storage.disk_was_full) return {Step::kAwaitSpace, "the disk was full"};
  const absl::Status supported =
      CheckCanApply("the data in " + config.storage.data_dir,
                    facts.cluster_version.value_or(config.member.max_cluster_version),
                    config.member.max_cluster_version);
  if (!supported.ok())
    return RefusePermanently(fmt::format("{}; nothing was changed", Message(supported)));
  if (const absl::Status kept = CheckProtectionIsKept(facts, config); !kept.ok())
    return RefusePermanently(std::string(Message(kept)));
  if (!facts.error.ok()) return CannotUse(facts.error, config);
  if (facts.has_etcd_data && config.restore.fetches_backup()) {
    return RefusePermanently(
        config.storage.configured_dir() +
        " contains etcd data; remove --restore-from, or use an empty directory");
  }
  if (facts.has_etcd_data) {
    return {Step::kConvert, "converting etcd data: data-dir=" + config.storage.configured_dir()};
  }
  if (std::optional<StartPlan> plan = DecideForClusterOfOne(facts, config)) return *plan;
  if (const absl::Status fits = CheckIdentity(facts, config); !fits.ok())
    return CannotUse(fits, config);
  return facts.identity.initialized ? DecideWithData(facts, config, failing_for)
                                    : DecideWithoutData(facts, config);
}

std::string_view ToString(StartPlan::Step step) {
  constexpr std::array kNames = {"refuse",    "halt",   "halt",  "convert", "give up",
                                 "bootstrap", "rejoin", "force", "resume"};
  return kNames.at(static_cast<size_t>(step));
}

std::string StaleNextStep(const cluster::Identity& identity, const MemberOptions& member,
                          const StorageOptions& storage) {
  if (identity.superseded_by != 0) {
    if (!member.discovery) {
      return fmt::format(
          "to join the new cluster, run \"kvctl member add {} --peer-urls={}\" on one of its "
          "members, and start with an empty data directory and --initial-cluster-state=existing; "
          "keep {} if you may still need its data",
          member.name, fmt::join(member.peer_urls, ","), storage.data_dir);
    }
    return fmt::format(
        "on restart, it will join the new cluster as a new member; the old data is kept in {}{:x}",
        storage.Path(kSupersededPrefix), identity.member_id);
  }
  if (member.discovery) {
    return fmt::format(
        "it was restored from an old copy, or the disk lost synced data. This member is stopping, "
        "and will rejoin as a new member on restart. The old data in {} is kept until a leader "
        "accepts the new member",
        storage.data_dir);
  }
  return fmt::format(
      "it was restored from an old copy, or the disk lost synced data. This member must not vote "
      "again. If \"kvctl status\" on a running member shows it as up, it is running from another "
      "disk, so leave it alone. Otherwise run \"kvctl member remove {:x}\" and \"kvctl member add "
      "{}\" there, then start with an empty data directory instead of {}",
      identity.member_id, member.name, storage.data_dir);
}

bool OverridesClaim(const cluster::ForceOptions& force, const cluster::Identity& identity,
                    uint64_t claimed_by) {
  if (force.cluster_id == claimed_by) return true;
  // Any other name belongs to a survivor of the old cluster, whose recovery must not keep this one.
  const auto is_named = [&](const cluster::InitialMember& one) {
    return force.request == fmt::format("{}={:x}", one.name(), claimed_by);
  };
  return identity.record && std::ranges::any_of(identity.record->initial_members(), is_named);
}

std::string DescribeClaim(const cluster::Identity& identity, const MemberOptions& member,
                          const StorageOptions& storage) {
  const std::string& dir = storage.configured_dir();
  const std::string start =
      member.discovery ? "Start kvd with the old cluster's running members in --join."
                       : "Start kvd with all members of the old cluster in --initial-cluster, and "
                         "with --initial-cluster-state=existing.";
  std::string rejoin = "2. " + start;
  if (!member.discovery && identity.claimed_as != 0) {
    rejoin = fmt::format(
        "2. On a member of the old cluster, check that \"kvctl status\" shows this member as down, "
        "and replace it.\n"
        "    kvctl member remove {:x}\n"
        "    kvctl member add {} --peer-urls={}\n"
        "3. {}",
        identity.claimed_as, ShellQuoted(member.name), ShellQuotedList(member.peer_urls), start);
  }
  const bool has_cofounders = identity.record && !identity.bootstrapped_alone();
  return fmt::format(
      "this member bootstrapped an empty cluster, but cluster {old:x} then contacted it as one of "
      "its members, so it has probably lost its data and will not serve clients. First check that "
      "{dir} is mounted.\n"
      "To rejoin that old cluster with an empty disk, follow these steps. If it has no quorum, "
      "first run \"kvctl recover plan\" on one of its remaining members.\n"
      "1. Move this member's files aside, as root if necessary. They contain any writes made since "
      "the bootstrap.\n"
      "    {move}\n"
      "{rejoin}\n"
      "If you do want a new cluster, stop the old cluster's members, and start {who} with "
      "--force-new-cluster={name}={old:x}",
      fmt::arg("old", identity.claimed_by), fmt::arg("dir", dir),
      fmt::arg("move", MoveFilesCommand(dir, fmt::format("{}-{:x}", dir, identity.cluster_id))),
      fmt::arg("rejoin", rejoin), fmt::arg("who", has_cofounders ? "all new members" : "this one"),
      fmt::arg("name", has_cofounders ? identity.record->initial_members(0).name() : member.name));
}

bool MustCheckBackup(const RestoreSettings& restore) {
  return !restore.backup_url.empty() && restore.from != kRestoreFromKvctl;
}

cluster::BackupVerdict DecideFromBackup(const DiskFacts& facts, const cluster::RecoveryFacts& seen,
                                        const StartOptions& config, absl::Duration unchanged_for) {
  const std::vector<cluster::BackupEnd>& ends = seen.backups;
  if (ends.front().absent && !facts.automatic_restore) return {};
  for (const cluster::BackupEnd& end : ends) {
    // With --restore-from, ignore errors in an individual cluster's backup, such as a missing
    // encryption key. DecideForRestoreFrom needs only the backup's `head` object, which can be read
    // without the key.
    if (end.error.empty() || (config.restore.fetches_backup() && end.cluster_id != 0)) continue;
    return WaitBesideBackup(
        "kvd cannot read the backup: " + end.error,
        end.cluster_id == 0
            ? "correct that error"
            : "correct that error, or move that cluster's folder out of the backup");
  }
  if (config.restore.fetches_backup()) return DecideForRestoreFrom(ends, config);
  const std::vector<recovery::Backup> candidates = recovery::RestoreCandidates(ToApi(seen));
  if (candidates.size() != 1 || !candidates.front().complete()) {
    std::vector<std::string> described;
    for (const recovery::Backup& end : candidates) {
      described.push_back(recovery::DescribeBackup(end) +
                          (end.complete() ? "" : " with missing objects"));
    }
    return WaitBesideBackup(
        fmt::format(
            "{} has no single unbroken history, so it is unclear which state is the newest: {}",
            ends.front().url, fmt::join(described, ", or ")),
        "run \"kvctl recover plan\", which prints the restore command for each");
  }
  const recovery::Backup& newest = candidates.front();
  const std::string found =
      fmt::format("{} has a backup of cluster {:x}", newest.url(), newest.cluster_id());
  if (config.restore.on_total_loss != OnTotalLoss::kRestore) {
    return WaitBesideBackup(found,
                            "restore it: start all members with --bootstrap-on-total-loss=restore");
  }
  for (const auto& [who, status] : seen.processes) {
    if (!status.ok() || (status->cluster_id() == 0 && !status->unreadable())) continue;
    return {
        fmt::format("an operator, because {} may still have the data of cluster {:x}. Next: move "
                    "{} away, and add this member to that cluster again. If that cluster is lost, "
                    "restart this member",
                    who.name, newest.cluster_id(), config.storage.data_dir)};
  }
  if (facts.automatic_restore && facts.restore->revision != newest.log().revision()) {
    return {
        "an operator, because the backup has changed since kvd restored it. Next: check the "
        "mounts; to restore it again, move the files of all members away"};
  }
  // Wait until the backup has stopped growing, because a cluster that is partitioned from this
  // process might still be uploading.
  const absl::Duration quiet_period =
      std::max(3 * config.restore.backup_interval, absl::Seconds(5));
  return {.wait = fmt::format("{}; kvd will restore it once it has not grown for {} s and all "
                              "initial members report that they are empty",
                              found, absl::ToInt64Seconds(quiet_period)),
          .restore = unchanged_for >= quiet_period ? newest.cluster_id() : 0};
}

}  // namespace kv
