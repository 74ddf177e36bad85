// The parts of Node for a lost cluster. A Node creates a new cluster from the data of its disk or
// of a backup, or gives the lost cluster up. It also collects the status of all processes, which an
// operator needs for that decision.
#include <fmt/format.h>

#include <algorithm>
#include <iterator>
#include <utility>
#include <vector>

#include "base/status.h"
#include "server/cluster/hello.h"
#include "server/node/node.h"
#include "server/replica/recovery.h"

namespace kv {
namespace {

constexpr absl::Duration kStatusTimeout = absl::Seconds(2);
constexpr absl::Duration kLossSurveyPause = absl::Seconds(1);
constexpr int kLossSurveys = 5;

}  // namespace

bool Node::MustForce() const {
  const bool holds_data = identity_.data_laid && (identity_.state == cluster::State::kMember ||
                                                  identity_.state == cluster::State::kStale);
  return holds_data && config_.force_new_cluster == identity_.cluster_id;
}

void Node::ForceNewCluster() {
  absl::StatusOr<OpenLog> log = OpenData();
  if (!log.ok()) return Answer(log.status());
  if (log->stored.entries.empty() && log->stored.base == kFoundingPosition) {
    return Answer(MakeStatus(
        absl::StatusCode::kFailedPrecondition,
        "--force-new-cluster: this member never received any data of cluster {:x}, so the new "
        "cluster would be empty. Next: remove the flag; use a member with data, or restore a "
        "backup",
        identity_.cluster_id));
  }
  raft::Members members = NewestMembers(log->stored);
  log = OpenLog();
  machine_.reset();
  Log(LineLevel::kWarn,
      fmt::format(
          "--force-new-cluster: checking that the other members are lost before this member "
          "continues alone: cluster={:x} member={:x}",
          identity_.cluster_id, identity_.member_id));
  ConfirmLoss({.cluster_id = identity_.cluster_id,
               .self = identity_.member_id,
               .members = std::move(members),
               .others = {}},
              0);
}

// Asks the others several times, because they may be starting at the same moment. Nothing is
// decided while the marker cannot be read.
void Node::ConfirmLoss(cluster::ForceFacts facts, int rounds) {
  if (stopping_) return;
  SetMembershipStatus(identity_.state,
                      {fmt::format("to be sure that cluster {:x} is lost", facts.cluster_id)});
  const auto on_seen = [this, facts, rounds](std::vector<cluster::PeerStatus> seen) mutable {
    loop_->AssertCurrent();
    facts.others = std::move(seen);
    if (config_.marker == nullptr) return OnLossSurveyed(std::move(facts), rounds);
    config_.marker->Read(OnLoop(
        handle_, [this, facts, rounds](const absl::StatusOr<cluster::Marker>& marker) mutable {
          loop_->AssertCurrent();
          if (marker.ok()) {
            facts.marker = *marker;
            return OnLossSurveyed(std::move(facts), rounds);
          }
          SetMembershipStatus(identity_.state, {fmt::format("the marker cannot be read: {}",
                                                            Message(marker.status()))});
          ConfirmLossLater(std::move(facts), rounds);
        }));
  };
  AskStatus(cluster::OthersOf(facts.members, facts.self), on_seen);
}

void Node::ConfirmLossLater(cluster::ForceFacts facts, int rounds) {
  loop_->PostAfter(kLossSurveyPause, [this, facts = std::move(facts), rounds]() mutable {
    loop_->AssertCurrent();
    ConfirmLoss(std::move(facts), rounds);
  });
}

void Node::OnLossSurveyed(cluster::ForceFacts facts, int rounds) {
  if (stopping_) return;
  const cluster::ForceDecision decision = cluster::DecideForceNewCluster(facts);
  using Kind = cluster::ForceDecision::Kind;
  if (decision.kind == Kind::kRefused) {
    return Answer(MakeStatus(absl::StatusCode::kFailedPrecondition, "{}", decision.reason));
  }
  if (decision.kind == Kind::kOver) {
    Log(LineLevel::kWarn, decision.reason);
  } else if (++rounds < kLossSurveys) {
    return ConfirmLossLater(std::move(facts), rounds);
  } else if (absl::Status status = FoundFromOwnData(); !status.ok()) {
    return Answer(std::move(status));
  }
  BecomeMember();
}

// The new cluster begins with a backup of this disk, with the whole log applied: entries that only
// this member still has may have been acknowledged. Until the identity is written nothing has
// changed. After that, the next start continues the restore.
absl::Status Node::FoundFromOwnData() {
  RestoreOrder order{.cluster_id = identity_.cluster_id,
                     .revision = 0,
                     .bump = kRevisionBump,
                     .mark_compacted = true};
  {
    ASSIGN_OR_RETURN(const OpenLog log, OpenData());
    std::vector<EntryPtr> rest;
    std::ranges::copy_if(
        log.stored.entries, std::back_inserter(rest),
        [&log](const EntryPtr& entry) { return entry->index > log.stored.applied; });
    ASSIGN_OR_RETURN(const std::string path, BeginRestore(env_, config_.data_dir));
    ASSIGN_OR_RETURN(const KvMachine::Copied copied, machine_->CopyWith(rest, path));
    order.revision = copied.head.revision;
    machine_.reset();
  }
  RETURN_IF_ERROR(FinishRestore(env_, config_.data_dir, order));
  ASSIGN_OR_RETURN(restore_, FindRestore(env_, config_.data_dir));
  identity_.supersedes = identity_.cluster_id;
  identity_.superseded_by = 0;
  identity_.next_uuid.clear();
  return BecomeOnlyFounder();
}

// The other members of the old cluster are lost, so no agreement is possible.
absl::Status Node::BecomeOnlyFounder() {
  RETURN_IF_ERROR(VerifySnapshot(env_, restore_->snapshot).status());
  const auto draw = [this] {
    uint64_t id = runtime_.Random();
    while (id == 0) id = runtime_.Random();
    return id;
  };
  cluster::FoundingRecord record;
  record.cluster_id = draw();
  record.attempt = 1;
  record.token_hash = cluster::HashToken(config_.initial_cluster_token);
  record.founders.push_back({.name = config_.name,
                             .node_uuid = identity_.node_uuid,
                             .member_id = draw(),
                             .peer_urls = config_.peer_urls,
                             .client_urls = config_.client_urls});
  identity_.state = cluster::State::kMember;
  identity_.cluster_id = record.cluster_id;
  identity_.member_id = record.founders.front().member_id;
  identity_.name = config_.name;
  identity_.data_laid = false;
  identity_.formed = false;
  identity_.record = std::move(record);
  RETURN_IF_ERROR(cluster::WriteIdentity(env_, Path("identity"), identity_));
  const RestoreOrder& order = restore_->order;
  Log(LineLevel::kInfo,
      fmt::format("creating a new cluster from a backup: cluster={:x} member={:x} backup_of={:x} "
                  "revision={} bump={} mark_compacted={}",
                  identity_.cluster_id, identity_.member_id, order.cluster_id, order.revision,
                  order.bump, order.mark_compacted));
  return absl::OkStatus();
}

// Only a cluster with one founder begins with the backup of restore_from. A member that joined gets
// its data from the leader.
absl::Status Node::PrepareBackup() {
  const bool founded_alone = identity_.record && identity_.record->founders.size() == 1;
  if (config_.restore_from.empty() || restore_ || !founded_alone) return absl::OkStatus();
  const absl::StatusOr<Backup> backup = AddRestore(env_, config_.restore_from, SumCheck::kYes,
                                                   config_.data_dir, config_.restore_order);
  if (!backup.ok()) {
    return MakeStatus(absl::StatusCode::kFailedPrecondition,
                      "the cluster cannot begin with the backup {}: {}; name a good one, and start "
                      "this member again",
                      config_.restore_from, Message(backup.status()));
  }
  Log(LineLevel::kInfo,
      fmt::format("beginning with a backup: path={} backup_of={:x} revision={}",
                  config_.restore_from, backup->header.cluster_id, backup->header.revision));
  ASSIGN_OR_RETURN(restore_, FindRestore(env_, config_.data_dir));
  return absl::OkStatus();
}

cluster::NodeStatus Node::OwnNodeStatus() const {
  return {.name = config_.name,
          .node_uuid = identity_.node_uuid,
          .state = identity_.state,
          .cluster_id = identity_.cluster_id,
          .member_id = identity_.member_id,
          .boot_epoch = identity_.boot_epoch,
          .record = identity_.record,
          .token_hash = cluster::HashToken(config_.initial_cluster_token),
          .config_hash = {},
          .version = config_.version,
          .peer_urls = config_.peer_urls,
          .client_urls = config_.client_urls};
}

void Node::AddRunningStatus(cluster::NodeStatus& node_status) const {
  if (!replica_ || halted_) return;
  const ReplicaStatus status = replica_->Status();
  node_status.leader = replica_->leader();
  node_status.holds = cluster::Holding{.term = status.core.term,
                                       .last = status.last,
                                       .commit = status.commit,
                                       .revision = machine_->head().revision,
                                       .members = status.core.members};
}

void Node::ReadNodeStatus(absl::AnyInvocable<void(cluster::NodeStatus) &&> done) {
  handle_->Post([this, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    std::move(done)(bootstrap_ ? bootstrap_->node_status() : OwnNodeStatus());
  });
}

void Node::AskStatus(const std::vector<cluster::Listed>& others, cluster::PeersSurveyed done) {
  const cluster::NodeStatus self = bootstrap_ ? bootstrap_->node_status() : OwnNodeStatus();
  cluster::SurveyPeers(&network_, handle_, self, others, kStatusTimeout, std::move(done));
}

void Node::SurveyPeers(cluster::PeersSurveyed done) {
  handle_->Post([this, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    cluster::NodeStatus self = bootstrap_ ? bootstrap_->node_status() : OwnNodeStatus();
    std::vector<cluster::Listed> others;
    if (self.holds) {
      others = cluster::OthersOf(self.holds->members, self.member_id);
    } else if (bootstrap_) {
      others = bootstrap_->peers();
    }
    AskStatus(others, [self = std::move(self),
                       done = std::move(done)](std::vector<cluster::PeerStatus> seen) mutable {
      cluster::PeerStatus own{.who = {.name = self.name, .peer_urls = self.peer_urls},
                              .node_status = self};
      seen.insert(seen.begin(), std::move(own));
      std::move(done)(std::move(seen));
    });
  });
}

void Node::ForgetCluster(uint64_t cluster_id, absl::AnyInvocable<void(absl::Status) &&> done) {
  handle_->Post([this, cluster_id, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    if (bootstrap_) return bootstrap_->Forget(cluster_id, std::move(done));
    std::move(done)(MakeStatus(absl::StatusCode::kUnavailable, "this process has just started"));
  });
}

}  // namespace kv
