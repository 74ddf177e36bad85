#include "server/node/recovery.h"

#include <fmt/format.h>

#include <algorithm>
#include <iterator>

#include "base/status.h"
#include "server/node/peer_watch.h"

namespace kv {
namespace {

constexpr absl::Duration kSurveyPause = absl::Seconds(1);
// The other members are asked several times, because they may be starting at the same moment.
constexpr int kLossSurveys = 5;

}  // namespace

void ForcedRecovery::Start() {
  if (absl::Status read = ReadOwnLog(); !read.ok()) return std::move(done_)(std::move(read));
  context_.Warn(fmt::format(
      "--force-new-cluster: checking that the other members are lost before this member "
      "continues alone: cluster={:x} member={:x}",
      self_.cluster_id(), self_.member_id()));
  Survey();
}

absl::Status ForcedRecovery::ReadOwnLog() {
  RETURN_IF_ERROR(disk_.ReplayLog());
  facts_ = {.self = self_,
            .given_up = context_.config.force_new_cluster,
            .discards_newer = context_.config.force_discards_newer};
  facts_.self.clear_holds();
  disk_.Describe(facts_.self);
  if (cluster::LastOf(facts_.self) == cluster::kFoundingPosition) {
    return FailedPrecondition(
        "--force-new-cluster: this member never received any data of cluster {:x}, so the new "
        "cluster would be empty. Next: remove the flag; use a member with data, or restore a "
        "backup",
        self_.cluster_id());
  }
  return absl::OkStatus();
}

// Asks all peers, reads the marker if any, and calls Decide. Retries if the marker is unreadable.
void ForcedRecovery::Survey() {
  context_.Report(cluster::StateOf(self_),
                  {fmt::format("to be sure that cluster {:x} is lost", self_.cluster_id())});
  const auto on_marker = [this](const absl::StatusOr<cluster::Marker>& marker) {
    if (marker.ok()) {
      facts_.marker = *marker;
      return Decide();
    }
    context_.Report(cluster::StateOf(self_),
                    {fmt::format("the marker cannot be read: {}", Message(marker.status()))});
    context_.After(kSurveyPause, [this] { Survey(); });
  };
  SurveyAll(context_, facts_.self, {}, [this, on_marker](Seen seen) {
    facts_.others.processes = std::move(seen);
    if (context_.config.marker == nullptr) return Decide();
    context_.config.marker->Read(OnLoop(context_.handle, on_marker));
  });
}

void ForcedRecovery::Decide() {
  if (!context_.active()) return;
  const cluster::ForceDecision decision = cluster::DecideForceNewCluster(facts_);
  switch (decision.kind) {
    case cluster::ForceDecision::Kind::kRefused:
      return std::move(done_)(FailedPrecondition("{}", decision.reason));
    case cluster::ForceDecision::Kind::kOver:
      context_.Warn(decision.reason);
      return std::move(done_)(absl::OkStatus());
    case cluster::ForceDecision::Kind::kForce:
      if (++surveys_ == kLossSurveys) return std::move(done_)(CreateCluster());
      if (surveys_ == kLossSurveys - 1) return ReadBackups();
      return context_.After(kSurveyPause, [this] { Survey(); });
  }
}

// Reads the backups just before the last survey, because partitioned members may still upload.
void ForcedRecovery::ReadBackups() {
  backups_.Read(
      self_.cluster_id(), BackupSurvey::kTimeout,
      [this](std::vector<cluster::BackupEnd> ends, Revision highest) {
        highest_in_backups_ = highest;
        for (const cluster::BackupEnd& end : ends) {
          if (end.error.empty()) continue;
          context_.Warn("--force-new-cluster: cannot tell whether the backup has newer data: " +
                        end.error);
        }
        facts_.others.backups = std::move(ends);
        context_.After(kSurveyPause, [this] { Survey(); });
      });
}

// Copies the state with the whole log applied, because any entry may have been acknowledged.
absl::StatusOr<RestoreOptions> ForcedRecovery::SnapshotOwnData() {
  ASSIGN_OR_RETURN(const MemberData data, disk_.Open(DataDirectory::LogAccess::kReadOnly));
  std::vector<EntryPtr> rest;
  std::ranges::copy_if(
      data.stored.entries, std::back_inserter(rest),
      [&data](const EntryPtr& entry) { return entry->index > data.stored.applied; });
  ASSIGN_OR_RETURN(const std::string path, BeginRestore(context_.env, context_.config.data_dir));
  ASSIGN_OR_RETURN(const KvMachine::Copied copied, data.machine->CopyWith(rest, path));
  RETURN_IF_ERROR(VerifySnapshot(context_.env, path).status());
  RestoreOptions restore{.cluster_id = self_.cluster_id(),
                         .revision = copied.head.revision,
                         .machine_version = copied.cluster_version,
                         .bump = kRevisionBump,
                         .mark_compacted = true,
                         .above = highest_in_backups_};
  // Start above every revision that clients may have seen. A successor cluster may be unreachable,
  // so assume that it began at this disk's revision + kRevisionBump.
  if (self_.superseded_by() != 0) {
    restore.above =
        std::max(restore.above, restore.revision + static_cast<Revision>(kRevisionBump));
  }
  for (const cluster::NodeStatus* other : DisksAmong(facts_.others.processes)) {
    restore.above = std::max(restore.above, other->holds().revision());
  }
  restore.bump = restore.BumpFor(restore.revision);
  return restore;
}

// Makes this disk the only founder of a new cluster. Writing the identity is the commit point: a
// crash before it changes nothing, and after it the next start finishes the restore.
absl::Status ForcedRecovery::CreateCluster() {
  ASSIGN_OR_RETURN(const RestoreOptions restore, SnapshotOwnData());
  RETURN_IF_ERROR(FinishRestore(context_.env, context_.config.data_dir, restore));
  const auto draw = [this] { return std::max<uint64_t>(context_.runtime.Random(), 1); };
  cluster::FoundingRecord record;
  record.set_cluster_id(draw());
  record.set_attempt(1);
  record.set_token_hash(self_.token_hash());
  cluster::Founder& founder = *record.add_founders();
  founder = cluster::FounderOf(self_, disk_.peer_urls());
  founder.set_node_uuid(disk_.identity().node_uuid);  // A stale disk reports its next uuid.
  founder.set_member_id(draw());
  cluster::Identity blank;
  blank.node_uuid = disk_.identity().node_uuid;
  blank.boot_epoch = self_.boot_epoch();
  blank.replaced_urls = disk_.identity().replaced_urls;
  blank.supersedes = facts_.given_up;
  const cluster::Identity identity = blank.Founded(self_.name(), record);
  RETURN_IF_ERROR(disk_.Write(identity));
  context_.Info(
      fmt::format("creating a new cluster from a backup: cluster={:x} member={:x} backup_of={:x} "
                  "revision={} bump={} mark_compacted={}",
                  identity.cluster_id, identity.member_id, restore.cluster_id, restore.revision,
                  restore.bump, restore.mark_compacted));
  return absl::OkStatus();
}

// Reads the number and the names of the processes that could be other members.
void SoleVoterCheck::Start() {
  const auto read_names = [this](const std::optional<cluster::DesiredCount>& desired) {
    cluster::ReadNames(
        context_.config.names,
        OnLoop(context_.handle, [this,
                                 desired](const absl::StatusOr<std::vector<std::string>>& names) {
          Survey(cluster::FindOthers(*context_.config.discovery, self_.name(), desired, names));
        }));
  };
  if (context_.config.desired == nullptr) return read_names(std::nullopt);
  context_.config.desired->Read(OnLoop(context_.handle, read_names));
}

void SoleVoterCheck::Survey(const cluster::Others& others) {
  SurveyPeers(context_, self_, others.listed,
              [this, others](const Seen& seen) { Decide(others, seen); });
}

void SoleVoterCheck::Decide(const cluster::Others& others, const Seen& seen) {
  if (!context_.active()) return;
  const absl::Duration now = context_.runtime.Uptime();
  const cluster::LoneDecision decision =
      cluster::DecideMayLeadAlone(voter_, others, seen, now - begun_);
  if (decision.kind == cluster::LoneDecision::Kind::kStale)
    return disk_.EndAsStale(decision.reason);
  if (decision.kind == cluster::LoneDecision::Kind::kLeads)
    return std::move(done_)(decision.unconfirmed);
  if (log_limit_.Allow(now)) {
    context_.Info(
        fmt::format("this member does not become leader yet; waiting {}", decision.reason));
  }
  context_.Report(cluster::StateOf(self_), {decision.reason});
  context_.After(kSurveyPause, [this] { Start(); });
}

}  // namespace kv
