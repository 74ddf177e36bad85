#include "server/member/recovery.h"

#include <fmt/format.h>

#include <algorithm>
#include <iterator>

#include "base/log_limit.h"
#include "base/status.h"
#include "server/member/peer_watch.h"

namespace kv {
namespace {

constexpr absl::Duration kSurveyInterval = absl::Seconds(1);
// The other members are asked several times, because they may be starting at the same moment.
constexpr int kSurveysToConfirmLoss = 5;

// Writes a copy of the state to restore the new cluster from. The copy has the whole log applied,
// because even an entry that looks uncommitted may have been acknowledged to a client.
absl::StatusOr<RestoreOptions> SnapshotOwnData(NodeContext& context, DataDirectory& disk,
                                               const cluster::ForceFacts& facts,
                                               Revision highest_in_backups) {
  ASSIGN_OR_RETURN(const MemberData data, disk.Open(DataDirectory::LogAccess::kReadOnly));
  std::vector<EntryPtr> unapplied;
  std::ranges::copy_if(
      data.stored.entries, std::back_inserter(unapplied),
      [&data](const EntryPtr& entry) { return entry->index > data.stored.applied; });
  ASSIGN_OR_RETURN(const std::string path, BeginRestore(context.env, disk.storage().data_dir));
  ASSIGN_OR_RETURN(const KvBackend::SnapshotCopy copied, data.machine->CopyWith(unapplied, path));
  RETURN_IF_ERROR(VerifySnapshot(context.env, path).status());
  // The new cluster must start above every revision that clients may have seen.
  Revision known = std::max(copied.head.revision, highest_in_backups);
  for (const cluster::NodeStatus* other : ResponsesWithLog(facts.others.processes)) {
    known = std::max(known, other->holds().revision());
  }
  const absl::Time now = context.config.now();
  // If another cluster has already replaced this one, it may be unreachable. Assume that it began
  // where this member would, but on a machine whose clock is hours ahead.
  if (facts.self.superseded_by() != 0)
    known = FirstRevisionAt(now, known) + 2 * static_cast<Revision>(kRevisionBump);
  const Revision first = FirstRevisionAt(now, known);
  return RestoreOptions{.cluster_id = facts.self.cluster_id(),
                        .revision = copied.head.revision,
                        .cluster_version = copied.cluster_version,
                        .bump = static_cast<uint64_t>(first - copied.head.revision),
                        .mark_compacted = true};
}

// Makes this process the only initial member of a new cluster. Writing the identity is the commit
// point: a crash before it changes nothing, and after it the next start finishes the restore.
absl::Status CreateCluster(NodeContext& context, DataDirectory& disk,
                           const cluster::ForceFacts& facts, const RestoreOptions& restore) {
  RETURN_IF_ERROR(FinishRestore(context.env, disk.storage().data_dir, restore));
  const auto random_id = [&] { return std::max<uint64_t>(context.runtime.Random(), 1); };
  cluster::BootstrapRecord record;
  record.set_cluster_id(random_id());
  record.set_attempt(1);
  record.set_token_hash(facts.self.token_hash());
  cluster::InitialMember& initial_member = *record.add_initial_members();
  initial_member = cluster::InitialMemberOf(facts.self, disk.peer_urls());
  // Use the current UUID, because for a stale member `facts.self` has the UUID under which it would
  // rejoin (`next_uuid`).
  initial_member.set_node_uuid(disk.identity().node_uuid);
  initial_member.set_member_id(random_id());
  cluster::Identity blank;
  blank.node_uuid = disk.identity().node_uuid;
  blank.boot_epoch = facts.self.boot_epoch();
  blank.replaced_urls = disk.identity().replaced_urls;
  blank.supersedes = facts.given_up;
  const cluster::Identity identity = blank.Bootstrapped(facts.self.name(), record);
  RETURN_IF_ERROR(disk.Write(identity));
  context.Info(
      fmt::format("creating a new cluster from a backup: cluster={:x} member={:x} backup_of={:x} "
                  "revision={} bump={} mark_compacted={}",
                  identity.cluster_id, identity.member_id, restore.cluster_id, restore.revision,
                  restore.bump, restore.mark_compacted));
  return absl::OkStatus();
}

}  // namespace

Task<> ForceNewCluster(NodeContext& context, DataDirectory& disk, BackupSurvey& backups,
                       cluster::ForceOptions force, cluster::NodeStatus self) {
  using Kind = cluster::ForceDecision::Kind;
  CO_RETURN_IF_ERROR(disk.ReplayLog());
  self.clear_holds();
  disk.Describe(self);
  if (cluster::LastOf(self) == cluster::kBootstrapPosition) {
    co_return FailedPrecondition(
        "--force-new-cluster: this member never received any data from cluster {:x}, so the new "
        "cluster would be empty. Next: remove the flag, and use a member that has data or restore "
        "a backup",
        self.cluster_id());
  }
  context.Warn(fmt::format(
      "--force-new-cluster: checking that the other members are lost before this member "
      "continues alone: cluster={:x} member={:x}",
      self.cluster_id(), self.member_id()));
  cluster::ForceFacts facts{
      .self = self, .given_up = force.cluster_id, .discards_newer = force.discards_newer};
  Revision highest_in_backups = 0;
  int surveys = 0;  // The number of surveys that have found the cluster lost.
  while (true) {
    context.Report(cluster::StateOf(self),
                   {fmt::format("confirmation that cluster {:x} is lost", self.cluster_id())});
    const PeerStatuses seen = co_await AwaitSurvey(context, self);
    facts.others.processes = seen;
    if (context.config.marker != nullptr) {
      const absl::StatusOr<cluster::BootstrapMarker> marker = co_await context.ReadMarker();
      if (!marker.ok()) {
        context.Report(cluster::StateOf(self), {fmt::format("cannot read the bootstrap marker: {}",
                                                            Message(marker.status()))});
        co_await context.Sleep(kSurveyInterval);
        continue;
      }
      facts.marker = *marker;
    }
    if (!context.active()) co_return absl::CancelledError();
    const cluster::ForceDecision decision = cluster::DecideForceNewCluster(facts);
    if (decision.kind == Kind::kRefused) co_return absl::FailedPreconditionError(decision.reason);
    if (decision.kind == Kind::kOver) {
      context.Warn(decision.reason);
      co_return absl::OkStatus();
    }
    if (++surveys == kSurveysToConfirmLoss) break;
    // Read the backups as late as possible, just before the last survey, because members behind a
    // network partition may still be uploading.
    if (surveys == kSurveysToConfirmLoss - 1) {
      const auto found = co_await Await<BackupSurvey::Found>([&](auto done) {
        backups.Read(self.cluster_id(), BackupSurvey::kTimeout, Lineage(), std::move(done));
      });
      facts.others.backups = found.ends;
      highest_in_backups = found.highest;
      for (const cluster::BackupEnd& end : found.ends) {
        if (end.error.empty()) continue;
        context.Warn("--force-new-cluster: cannot tell whether the backup has newer data: " +
                     end.error);
      }
    }
    co_await context.Sleep(kSurveyInterval);
  }
  CO_ASSIGN_OR_RETURN(const auto restore,
                      SnapshotOwnData(context, disk, facts, highest_in_backups));
  co_return CreateCluster(context, disk, facts, restore);
}

Task<cluster::Unconfirmed> CheckSoleVoter(NodeContext& context, DataDirectory& disk,
                                          cluster::NodeStatus self, cluster::LoneVoter voter) {
  const MemberOptions& config = context.config;
  const absl::Duration begun = context.runtime.Uptime();
  LogLimit log_limit;
  while (true) {
    // Read the number and the names of the processes that could be other members.
    std::optional<cluster::DesiredCount> desired;
    if (config.desired != nullptr) {
      const auto count = co_await context.AwaitOnLoop<cluster::DesiredCount>(
          [&](auto done) { config.desired->Read(std::move(done)); });
      desired = count;
    }
    const auto names = co_await context.AwaitOnLoop<absl::StatusOr<std::vector<std::string>>>(
        [&](auto done) { cluster::ReadNames(config.names, std::move(done)); });
    const cluster::Others others = FindOthers(*config.discovery, self.name(), desired, names);
    const PeerStatuses seen = co_await Await<PeerStatuses>(
        [&](auto done) { SurveyPeers(context, self, others.listed, std::move(done)); });
    if (!context.active()) co_return absl::CancelledError();
    const absl::Duration now = context.runtime.Uptime();
    const cluster::LoneDecision decision = DecideMayLeadAlone(voter, others, seen, now - begun);
    if (decision.kind == cluster::LoneDecision::Kind::kLeads) co_return decision.unconfirmed;
    if (decision.kind == cluster::LoneDecision::Kind::kStale) {
      disk.RetireAsStale(decision.reason);
      co_return absl::FailedPreconditionError(decision.reason);
    }
    if (log_limit.Allow(now)) context.Info("not becoming leader yet; waiting " + decision.reason);
    context.Report(cluster::StateOf(self), {decision.reason});
    co_await context.Sleep(kSurveyInterval);
  }
}

}  // namespace kv
