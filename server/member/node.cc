#include "server/member/node.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>

#include "base/coverage.h"
#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "server/kv/rate_limiter.h"
#include "server/member/cluster/fork.h"
#include "server/member/peer_watch.h"

namespace kv {
namespace {

constexpr absl::Duration kDataPollInterval = absl::Milliseconds(20);
constexpr absl::Duration kStuckTimeout = absl::Seconds(3);
constexpr absl::Duration kFinishTasksTimeout = absl::Seconds(3);
constexpr absl::Duration kSuccessorPollInterval = absl::Seconds(2);
constexpr absl::Duration kExitDelay = absl::Seconds(1);

// Returns the cluster version that is safe even if some members are unreachable: the newest one
// that all initial members support. A member that joined later doesn't know the initial members, so
// it uses the minimum.
uint32_t BootstrapVersion(const cluster::Identity& identity, uint32_t own) {
  if (!identity.record) return kMinClusterVersion;
  uint32_t version = own;
  for (const cluster::InitialMember& initial_member : identity.record->initial_members())
    version = std::min(version, initial_member.max_cluster_version());
  return std::max(version, kMinClusterVersion);
}

}  // namespace

std::string RaiseClusterVersion(uint32_t version) {
  kvd::internal::ClusterVersion body;
  body.set_version(version);
  return EncodeCommand(kvd::internal::CLUSTER_VERSION, body.SerializeAsString());
}

Node::Node(Runtime& runtime, Network& network, rocksdb::Env* env, ProcessHooks& process,
           NodeConfig config)
    : config_(std::move(config)),
      context_(runtime, network, env, process, config_.member),
      disk_(
          context_, config_.storage,
          [this](std::vector<LeaseChange> changes) {
            if (leases_) leases_->OnLeases(std::move(changes));
          },
          [this] { repair_.OnChange(); }),
      startup_(
          context_, config_, config_.membership.reconciler.limit(), disk_,
          [this](cluster::NodeStatus& status) { AddRunningStatus(status); },
          [this](absl::StatusOr<MemberData> data) {
            if (!data.ok()) return OnStarted(data.status());
            Run(*std::move(data));
          }) {}

Node::~Node() {
  startup_.Close();
  context_.actor.Stop();
  repair_.Close();
  state_check_.reset();
  if (leases_) leases_->Close();
  for (const auto& task : tasks_) task->Close();
  replica_.reset();
  tasks_.clear();
  leases_.reset();
  machine_.reset();
}

void Node::Start(absl::AnyInvocable<void(absl::Status) &&> started) {
  context_.actor.Post([this, started = std::move(started)]() mutable {
    started_ = std::move(started);
    startup_.Start();
  });
}

void Node::Run(MemberData data) {
  if (identity().superseded_by != 0) {
    OnSuperseded(identity().superseded_by);
    return context_.StartNow(AwaitSuccessor(data.stored.base, std::move(data.stored.entries)));
  }
  context_.Enter(NodePhase::kRunning);
  // Membership keeps this initial status and does not see later changes.
  const cluster::NodeStatus self = startup_.node_status();
  machine_ = std::move(data.machine);
  commit_at_start_ = data.stored.commit;
  LogStore& log = *data.log;
  const cluster::Unconfirmed unconfirmed = data.unconfirmed;
  MakeReplica(std::move(data));
  // The lease manager must exist before the replica starts, because the replica and the state
  // machine call it.
  leases_ = std::make_unique<LeaseManager>(
      context_.runtime, store(), *replica_,
      config_.replica.tick * config_.replica.raft.election_ticks, config_.lease_metrics);
  leases_->SetPaused(IsReplaying() || identity().awaits_second_voter);
  ResumeLeasesAfterReplay();
  for (const BackgroundTask::Factory& create : config_.tasks) {
    tasks_.push_back(create({context_.runtime, *replica_, store(), backend(), context_.env,
                             disk_.Path("member/outgoing")}));
  }
  probation_.emplace(context_, disk_, *machine_, config_.force);
  probation_->Start();
  replica_->Start();
  repair_.Watch(*replica_, *machine_, log);
  state_check_ = std::make_unique<StateCheck>(context_, *replica_, *machine_);
  state_check_->Start(config_.repair.state_check_interval, config_.replica.tick);
  membership_ =
      std::make_unique<Membership>(context_, config_.membership, disk_, *replica_, *machine_, self);
  const auto formed = [this](const absl::Status& marker) {
    if (!marker.ok()) return Halt(std::string(Message(marker)));
    OnStarted(marker);
  };
  membership_->Start(unconfirmed, formed, std::bind_front(&Node::OnSuperseded, this));
  const auto read_self = [this] { return startup_.node_status(); };
  WatchPeers(context_, *replica_, read_self)
      .Start([this](const absl::StatusOr<uint64_t>& successor) {
        if (successor.ok()) OnSuperseded(*successor);
      });
}

void Node::MakeReplica(MemberData data) {
  LocalIdentity self{.cluster_id = identity().cluster_id,
                     .member_id = identity().member_id,
                     .name = config_.member.name,
                     .node_uuid = identity().node_uuid,
                     .boot_epoch = identity().boot_epoch,
                     .max_cluster_version = config_.member.max_cluster_version,
                     .min_cluster_version = kMinClusterVersion,
                     .peer_urls = disk_.peer_urls()};
  ReplicaOptions options = config_.replica;
  options.data_dir = disk_.Path("member");
  options.bootstrap_record_version =
      BootstrapVersion(identity(), config_.member.max_cluster_version);
  options.quarantined = data.unconfirmed.members;
  options.raise_cluster_version =
      [machine = machine_.get()](uint32_t version) -> std::optional<std::string> {
    if (machine->cluster_version() >= version) return std::nullopt;
    return RaiseClusterVersion(version);
  };
  options.admit_command = std::bind_front(&RateLimiter::Admit, RateLimiter(&store()));
  Replica::Parts parts;
  parts.runtime = &context_.runtime;
  parts.network = &context_.network;
  parts.machine = machine_.get();
  parts.env = context_.env;
  parts.log_store = std::move(data.log);
  parts.watermark = std::move(data.watermark);
  parts.fatal = [this](const absl::Status& error) { context_.Fail(error); };
  parts.cpu_load = config_.cpu_load;
  parts.wall_clock = config_.member.now;
  parts.acknowledged_in_log = [machine = machine_.get()](MemberId member) {
    return AcknowledgedIndex(*machine->store().maintenance(), member);
  };
  parts.on_stale_disk = OnLoop(context_.actor.handle(), [this](const std::string& evidence) {
    disk_.RetireAsStale(evidence);
  });
  parts.on_foreign_cluster = OnLoop(context_.actor.handle(), [this](const LocalIdentity& caller) {
    probation_->OnForeignCall(caller);
  });
  parts.on_leader_change = [this, id = self.member_id](MemberId leader) {
    leases_->OnLeadership();
    if (leader != id) return;
    for (const auto& task : tasks_) task->OnBecameLeader();
  };
  parts.on_transfer = [this] { leases_->OnTransfer(); };
  parts.on_committed = [this](const Entry& entry) { leases_->OnCommitted(entry); };
  parts.metrics = config_.metrics;
  replica_ = std::make_unique<Replica>(std::move(self), std::move(options), std::move(parts),
                                       std::move(data.stored));
}

void Node::OnStarted(absl::Status status) {
  if (started_ == nullptr) return;
  auto started = std::exchange(started_, nullptr);
  if (status.ok()) context_.Report(cluster::State::kMember, {});
  std::move(started)(std::move(status));
}

// Marks the node as HALTED. If there is a replica, stops it and then posts `stopped` to the loop.
void Node::Halt(std::string reason, Loop::Task stopped) {
  if (replica_) {
    replica_->Stop(absl::ZeroDuration(), [this, stopped = std::move(stopped)]() mutable {
      context_.actor.Post(std::move(stopped));
    });
  }
  startup_.Halt(std::move(reason));
}

// Called when cluster `by` has replaced this one. Stops the replica, and then checks whether that
// cluster has every write in this member's log.
void Node::OnSuperseded(uint64_t by) {
  if (!context_.active() || identity().state != cluster::State::kMember) return;
  disk_.SetSupersededBy(by);
  context_.SetWarnings({});
  Halt(fmt::format("cluster {:x} was abandoned; checking whether cluster {:x} has all of this "
                   "member's writes",
                   identity().cluster_id, by),
       [this] {
         context_.network.SetPeers({});
         // Flush the state, so that the member still reports the right revision after a restart.
         machine_->Flush().IgnoreError();
         const raft::Log& log = replica_->core().log();
         std::vector<EntryPtr> entries;
         for (Index index = log.base().index + 1; index <= log.last_index(); ++index)
           entries.push_back(log.At(index));
         context_.StartNow(AwaitSuccessor(log.base(), std::move(entries)));
       });
  context_.process.OnSuperseded();
}

// Runs in place of the replica once the cluster is superseded. If the successor has every write in
// the log (`base` and `entries`), marks the directory STALE and exits. Otherwise the clusters have
// forked (server/member/cluster/fork.h), and the member waits for an operator, even across
// restarts.
Task<> Node::AwaitSuccessor(Position base, std::vector<EntryPtr> entries) {
  superseded_ = true;
  const uint64_t cluster_id = identity().cluster_id;
  while (true) {
    const cluster::NodeStatus self = startup_.node_status();
    const PeerStatuses seen = co_await AwaitSurvey(context_, self);
    if (context_.phase() == NodePhase::kStopping || identity().state != cluster::State::kMember)
      co_return absl::CancelledError();
    const cluster::NodeStatus* successor = FindSuccessor(cluster_id, seen);
    if (successor != nullptr) {
      disk_.SetSupersededBy(successor->cluster_id());
      const cluster::Ancestor* own = cluster::FindAncestor(successor->ancestors(), cluster_id);
      if (!cluster::MayHaveWritesAfter(cluster::ToPosition(own->kept()), base, entries)) {
        COVER("recovery.successor_has_all");
        context_.process.Fatal(disk_.GiveUpForSuccessor());
        co_return absl::OkStatus();
      }
      COVER("recovery.fork");
    }
    startup_.Halt(fmt::format(
        "cluster {:x} was replaced by cluster {:x}, but {}. This member keeps its data and does "
        "not serve clients. Next: run \"kvctl recover plan\" and choose which history to keep",
        cluster_id, identity().superseded_by,
        successor != nullptr
            ? "the history has forked: this member may have writes that the new cluster lacks"
            : "no member of the new cluster has confirmed that it has all of this member's "
              "writes"));
    // If no successor responds, it may itself have been replaced by a restore, so read the current
    // cluster's ID from the bootstrap marker.
    if (successor == nullptr && context_.config.marker != nullptr) {
      const absl::StatusOr<cluster::BootstrapMarker> marker = co_await context_.ReadMarker();
      if (marker.ok() && marker->cluster_id != 0 && marker->Supersedes(cluster_id))
        disk_.SetSupersededBy(marker->cluster_id);
    }
    co_await context_.Sleep(kSuccessorPollInterval, NodePhase::kStopping);
  }
}

// Marks the data directory STALE, and exits after a delay that lets the response reach the
// operator.
absl::Status Node::ForgetSuperseded(uint64_t cluster_id) {
  if (cluster_id != identity().cluster_id) {
    return FailedPrecondition("this member belongs to cluster {:x}, not {:x}",
                              identity().cluster_id, cluster_id);
  }
  if (context_.phase() == NodePhase::kStopping || identity().state != cluster::State::kMember)
    return absl::OkStatus();
  context_.actor.loop().PostAfter(kExitDelay, [this, message = disk_.GiveUpForSuccessor()] {
    context_.process.Fatal(message);
  });
  return absl::OkStatus();
}

void Node::AwaitData(absl::AnyInvocable<void() &&> done) {
  context_.actor.Post([this, done = std::move(done)]() mutable { LookForData(std::move(done)); });
}

bool Node::IsReplaying() const {
  return machine_->applied().index < commit_at_start_ &&
         machine_->health() != raft::Health::kStalled;
}

// A member can lead while it replays its log, but it serves no clients, so they may have nowhere to
// renew their leases. If it also awaits a second voter, LookForData ends the pause.
void Node::ResumeLeasesAfterReplay() {
  if (!IsReplaying()) {
    if (!identity().awaits_second_voter) leases_->SetPaused(false);
    return;
  }
  context_.After(kDataPollInterval, [this] { ResumeLeasesAfterReplay(); });
}

// Polls until the state is fit to serve clients, and then calls `done`. Meanwhile, reports what the
// member is waiting for.
void Node::LookForData(absl::AnyInvocable<void() &&> done) {
  if (!context_.active()) return;
  const auto look_again = [&] {
    context_.After(kDataPollInterval, std::bind_front(&Node::LookForData, this, std::move(done)));
  };
  if (probation_->DelaysClients()) return look_again();
  const bool trusted = machine_->store().IsTrusted();
  const Position applied = machine_->applied();
  const bool replays = IsReplaying();
  const bool awaits_first_data =
      applied == cluster::kBootstrapPosition && !machine_->members().IsVoter(replica_->id());
  if (trusted && !replays && !awaits_first_data) {
    if (const std::optional<std::string> wait = second_voter_.Poll(machine_->members())) {
      context_.Report(cluster::State::kMember, {*wait});
      return look_again();
    }
    leases_->SetPaused(false);
    context_.Report(cluster::State::kMember, {});
    return std::move(done)();
  }
  if (!trusted) {
    context_.Report(cluster::State::kMember, {"a healthy copy to replace its corrupt state"});
  } else if (replays) {
    context_.Report(cluster::State::kMember, {"log replay"});
  } else {
    context_.Report(cluster::State::kMember, {"the leader to send the cluster's data"});
  }
  look_again();
}

void Node::Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped) {
  auto close = [this, stopped = std::move(stopped)]() mutable {
    // Flush the state, because the next start may find the log corrupt.
    if (machine_) machine_->Flush().IgnoreError();
    startup_.Close();
    std::move(stopped)();
  };
  context_.actor.Post([this, drain, close = std::move(close)]() mutable {
    const bool was_running = context_.phase() == NodePhase::kRunning;
    context_.Enter(NodePhase::kStopping);
    repair_.Close();
    if (!was_running) return close();
    FinishTasks(
        [this, drain, closed = OnLoop(context_.actor.handle(), std::move(close))]() mutable {
          replica_->Stop(drain, std::move(closed));
        });
  });
}

// Lets the background tasks finish their work. Runs `then` afterwards, or after kFinishTasksTimeout
// at the latest.
void Node::FinishTasks(Loop::Task then) {
  const auto run_once = [waiting = std::make_shared<Loop::Task>(std::move(then))] {
    if (*waiting) std::exchange(*waiting, nullptr)();
  };
  const auto unfinished = std::make_shared<int>(0);
  const auto finished = [run_once, unfinished] {
    if (--*unfinished == 0) run_once();
  };
  for (const auto& task : tasks_) {
    if (task->Finish(OnLoop(context_.actor.handle(), finished))) ++*unfinished;
  }
  if (*unfinished == 0) return run_once();
  context_.actor.loop().PostAfter(kFinishTasksTimeout, run_once);
}

void Node::DescribeTasks(kvd::v1::MemberStatus& status) const {
  for (const auto& task : tasks_) task->Describe(status);
}

bool Node::TasksKeepEntriesThrough(Index index) {
  bool keeps = false;
  // Call every task, even after one returns true, because the call also tells a task to store later
  // entries separately from those up to `index`.
  for (const auto& task : tasks_) keeps |= task->KeepsEntriesThrough(index);
  return keeps;
}

// Requests and status for operators.

void Node::AddRunningStatus(cluster::NodeStatus& node_status) const {
  if (!replica_) return disk_.Describe(node_status);
  const ReplicaStatus status = replica_->Status();
  node_status.set_leader_id(
      cluster::StateOf(node_status) == cluster::State::kHalted ? 0 : replica_->leader());
  const absl::Duration now = context_.runtime.Uptime();
  // The member counts as stuck if the next entry in its log stays unapplied for kStuckTimeout.
  // Restart the timer whenever the awaited entry has been applied.
  if (status.applied.index >= awaited_index_) {
    awaited_index_ = std::min(status.last.index, status.applied.index + 1);
    awaited_since_ = now;
  }
  node_status.set_stuck(now - awaited_since_ > kStuckTimeout);
  *node_status.mutable_ancestors() = cluster::DecodeAncestors(machine_->store().Ancestors());
  cluster::LogSummary& holds = *node_status.mutable_holds();
  holds =
      cluster::MakeLogSummary(status.core.term, status.last, status.commit, status.core.members);
  holds.set_revision(machine_->store().applied_state().revision);
  holds.set_time_ms(machine_->store().applied_state().time_ms);
  disk_.Describe(node_status);
}

void Node::ReadNodeStatus(absl::AnyInvocable<void(cluster::NodeStatus) &&> done) {
  context_.actor.Post(
      [this, done = std::move(done)]() mutable { std::move(done)(startup_.node_status()); });
}

// Polls the peers first and then reads the backup. A node without a log has no member list, so it
// also polls the likely peers.
void Node::GatherFacts(absl::Duration backup_timeout, FactsGathered done) {
  context_.actor.Post([this, backup_timeout, done = std::move(done)]() mutable {
    const cluster::NodeStatus self = startup_.node_status();
    SurveyAll(
        context_, self,
        self.has_holds() ? std::vector<cluster::ListedMember>() : startup_.likely_peers(),
        [=, this, done = std::move(done)](PeerStatuses seen) mutable {
          seen.insert(seen.begin(),
                      {.who = cluster::ListingOf(self), .node_status = startup_.node_status()});
          backups_->Read(
              self.cluster_id(), backup_timeout,
              machine_ ? Lineage::Read(machine_->store().Latest()).value_or(Lineage()) : Lineage(),
              [seen = std::move(seen), done = std::move(done)](BackupSurvey::Found found) mutable {
                std::move(done)(cluster::RecoveryFacts{seen, std::move(found.ends)});
              });
        });
  });
}

void Node::ForgetCluster(uint64_t cluster_id, absl::AnyInvocable<void(absl::Status) &&> done) {
  context_.actor.Post([this, cluster_id, done = std::move(done)]() mutable {
    if (superseded_) return std::move(done)(ForgetSuperseded(cluster_id));
    startup_.Forget(cluster_id, std::move(done));
  });
}

}  // namespace kv
