#include "server/member/startup.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/status.h"
#include "server/member/cluster/hello.h"
#include "server/member/peer_watch.h"
#include "server/member/refusal.h"
#include "server/replica/serve_on_loop.h"
#include "server/replica/stored_state.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kLockRetryInterval = absl::Seconds(1);
constexpr absl::Duration kSpacePollInterval = absl::Seconds(1);
// The minimum time between restarts, in case the disk fills up again immediately.
constexpr absl::Duration kFullDiskRestartDelay = absl::Seconds(3);
constexpr absl::Duration kKvctlRestorePollInterval = absl::Milliseconds(200);
constexpr absl::Duration kStorePollInterval = absl::Seconds(5);
constexpr absl::Duration kStoreTimeout = absl::Minutes(1);
constexpr absl::Duration kHaltLogInterval = absl::Seconds(10);
constexpr absl::Duration kOldDriverLifetime = absl::Seconds(10);

// Tests for free inodes by creating about as many files as startup does, because many file systems
// don't report an inode count.
bool HasFreeInodes(rocksdb::Env* env, const std::string& scratch) {
  constexpr int kInodes = 32;
  absl::Status made = CreateDirectory(env, scratch);
  for (int i = 0; i < kInodes && made.ok(); ++i)
    made = CreateDirectory(env, fmt::format("{}/{}", scratch, i));
  RemoveDirectory(env, scratch).IgnoreError();
  return !absl::IsResourceExhausted(made);
}

}  // namespace

void Startup::Start() {
  using enum StartPlan::Step;
  if (context_.phase() == NodePhase::kStopping) return;
  // Lock first, because another process may be changing the files. Skip that if LOCK is missing:
  // then no other process runs here, and a rejected start should not create the file.
  if (FileExists(context_.env, disk_.Path("LOCK")).value_or(false) && !Lock()) return;
  facts_ = Inspect(context_.env, options_.member, options_.storage, options_.force);
  const absl::Duration failing_for =
      disk_.recheck().Record(DiskErrorReport::Of(facts_.voting_error()));
  const StartPlan plan = DecideStart(facts_, options_, failing_for);
  // If `plan_` is already set, the node has been halted. When the cause is gone, restart the
  // process instead of continuing, because the settings, the lock and the TLS keys also depend on
  // the directory's contents.
  if (plan_ && (plan.acts() || plan.step == kRefuse) && !plan.corruption_confirmed)
    return context_.process.Restart("the cause of the halt is resolved; restarting");
  const bool needs_recheck =
      plan.step == kHalt || (plan.step == kRejoin && plan.corruption_confirmed);
  if (plan_ != plan) {
    plan_ = plan;
    Execute();
  }
  if (needs_recheck && plan_) disk_.recheck().Schedule([this] { Start(); });
}

// Returns true if the directory is locked. Otherwise it has scheduled a retry or reported an error.
bool Startup::Lock() {
  const absl::StatusOr<bool> locked = disk_.locked() ? true : disk_.TryLock();
  if (!locked.ok()) {
    done_(locked.status());
    return false;
  }
  if (*locked) return true;
  if (wait_log_limit_.Allow(context_.runtime.Uptime())) {
    context_.Warn(fmt::format(
        "the data directory is locked by another process; waiting for it to exit: data-dir={}",
        options_.storage.data_dir));
  }
  Later(kLockRetryInterval, [this] { Start(); });
  return false;
}

void Startup::Execute() {
  using enum StartPlan::Step;
  const StartPlan plan = *plan_;
  DropBootstrap();
  disk_.recheck().Cancel();
  halt_reason_.clear();
  context_.Enter(NodePhase::kStarting);
  // A halted member needs the lock too, because it reports its log summary to its peers.
  const bool needs_lock = plan.acts() || (plan.step != kRefuse && facts_.has_member);
  if ((needs_lock && !disk_.locked()) || (plan.acts() && facts_.lacks_layout))
    return PrepareDirectory(plan);
  if (plan.acts()) context_.Info("start: " + plan.reason);
  absl::Status status = disk_.Load(facts_, plan);
  // Opening the peer port may write TLS keys to the directory, so it requires the lock.
  const bool listens =
      status.ok() && disk_.locked() && plan.step != kRefuse && plan.step != kGiveUp;
  if (listens && !ports_open_) {
    ports_open_ = true;
    status = Listen();
  }
  if (!status.ok()) return done_(status);
  switch (plan.step) {
    case kRefuse:
      return done_(plan.exit_status == 2 ? PermanentStartupError(plan.reason)
                                         : absl::FailedPreconditionError(plan.reason));
    case kHalt:
      return Halt(plan.reason);
    case kAwaitSpace:
      return AwaitSpace(context_.runtime.Uptime() + kFullDiskRestartDelay);
    case kConvert:
      return PrepareDirectory(plan);
    case kGiveUp:
      status = disk_.ResetToEmpty();
      if (!status.ok()) return done_(status);
      plan_.reset();
      return Start();
    case kForce:
      return Force();
    case kRejoin:
      // A stale directory may be the last copy of the data, so replay its log to report the right
      // revision to `kvctl recover plan`.
      if (disk_.identity().state == cluster::State::kStale && !plan.unreadable)
        disk_.ReplayLog().IgnoreError();
      return BecomeMember();
    case kBootstrap:
      return BecomeMember();
    case kResume:
      return OpenData();
  }
}

// Creates or converts the directory if the plan allows it, and takes the lock. Then plans again,
// because another process may have changed the files since the inspection.
void Startup::PrepareDirectory(const StartPlan& plan) {
  plan_.reset();
  if (plan.step == StartPlan::Step::kConvert) {
    context_.Info(plan.reason);
    context_.Report(cluster::State::kBlank, {"the etcd data to be converted"});
  }
  const absl::Status created = plan.acts() ? disk_.Create() : absl::OkStatus();
  if (!created.ok()) return done_(created);
  if (Lock()) Later({}, [this] { Start(); });
}

// Runs `task` after `pause`, even if the node is halted, unless DropBootstrap is called first.
void Startup::Later(absl::Duration pause, Loop::Task task) {
  context_.actor.loop().PostAfter(
      pause, [this, generation = driver_generation_, task = std::move(task)]() mutable {
        if (generation == driver_generation_ && context_.phase() != NodePhase::kStopping)
          std::move(task)();
      });
}

// If `error` is a transient read failure, halts and retries. Any other error ends the process.
void Startup::Fail(const absl::Status& error) {
  if (!absl::IsDataLoss(error) || !IsTransientDiskError(error)) return done_(error);
  plan_ = {StartPlan::Step::kHalt, std::string(Message(error))};
  Halt(plan_->reason);
  // If the files were only just created, Inspect can't tell whether the error has passed. Clear the
  // plan, so that Start simply tries again instead of restarting the process.
  if (!disk_.identity().initialized) plan_.reset();
  disk_.recheck().Schedule([this] { Start(); });
}

void Startup::AwaitSpace(absl::Duration earliest) {
  // Delete unfinished snapshots, because they may be what fills the disk. Every start deletes them
  // anyway.
  for (const char* folder : {"member/incoming", "member/outgoing"}) {
    RemoveDirectory(context_.env, disk_.Path(folder)).IgnoreError();
  }
  const DiskSpace disk = options_.storage.measure_disk().value_or(DiskSpace());
  // Startup may replay the whole log into the state, so wait for as much free space as the log can
  // occupy.
  const uint64_t needed_mib = (std::min(disk.used, DiskSpace::kLogBytes - 1) >> 20) + 1;
  if (context_.runtime.Uptime() >= earliest && disk.free >= needed_mib << 20 &&
      HasFreeInodes(context_.env, disk_.Path("member/outgoing"))) {
    return context_.process.Restart("the disk has free space again; restarting");
  }
  kvd::v1::DiskHealth health;
  health.set_awaited_free_bytes(needed_mib << 20);
  context_.SetDiskHealth(health);
  Halt(fmt::format(
      "waiting for {} MiB of free space and for free inodes in {}, because the disk was full",
      needed_mib, options_.storage.data_dir));
  Later(kSpacePollInterval, [this, earliest] { AwaitSpace(earliest); });
}

void Startup::Force() {
  ForceNewCluster(context_, disk_, *backups_, options_.force, node_status())
      .Start([this](const auto& outcome) {
        if (!context_.active()) return;
        if (outcome.ok() && !disk_.identity().initialized) return OpenData();
        if (IsTransientDiskError(outcome)) return Fail(outcome);
        if (const absl::Status recorded = disk_.RejectForceRequest(options_.force.request);
            !recorded.ok())
          return done_(recorded);
        // Success without a new identity means that the cluster had already been replaced, so plan
        // again without the force request.
        if (outcome.ok()) {
          plan_.reset();
          return Start();
        }
        const bool stays_up = context_.config.discovery.has_value();
        if (stays_up) return Halt(std::string(Message(outcome)));
        done_(outcome);
      });
}

void Startup::BecomeMember() {
  bootstrap_ = std::make_unique<BootstrapDriver>(context_, disk_, MakeBootstrapOptions(),
                                                 std::bind_front(&Startup::OnBootstrapped, this));
  if (MustCheckBackup(options_.restore)) PollBackup();
  bootstrap_->Start();
}

void Startup::OnBootstrapped(const cluster::Bootstrap::Output& last) {
  if (!context_.active()) return;
  if (!last.halt.ok()) return done_(last.halt);
  // Post these two steps, because they replace the driver, which is still on the call stack.
  if (last.begin_anew) return Later({}, [this] { StartOver(); });
  if (last.restore) return Later({}, [this, id = *last.restore] { StageBackup(id); });
  OpenData(bootstrap_->bootstrap().joined());
}

void Startup::DropBootstrap() {
  ++driver_generation_;
  if (bootstrap_ == nullptr) return;
  bootstrap_->Close();
  // Keep the old driver alive, because its next tick is already posted.
  context_.actor.loop().PostAfter(kOldDriverLifetime, [old = std::move(bootstrap_)] {});
}

cluster::BootstrapOptions Startup::MakeBootstrapOptions() const {
  const MemberOptions& config = context_.config;
  cluster::BootstrapOptions options{.name = config.name,
                                    .list = config.initial_cluster,
                                    .discovery = config.discovery,
                                    .peer_urls = disk_.peer_urls(),
                                    .client_urls = config.client_urls,
                                    .token_hash = cluster::HashToken(options_.bootstrap.token),
                                    .config_hash = {},
                                    .version = config.version,
                                    .max_cluster_version = config.max_cluster_version,
                                    .min_cluster_version = kMinClusterVersion,
                                    .cluster_exists = options_.bootstrap.cluster_exists,
                                    .backup = disk_.backup(),
                                    .log_corrupt = disk_.log_corrupt(),
                                    .asks_backup = MustCheckBackup(options_.restore),
                                    .automatic_restore = facts_.automatic_restore.has_value(),
                                    .needs_backup = !options_.restore.from.empty(),
                                    .now = config.now};
  if (facts_.restore && !options.backup.empty())
    options.restore_above = facts_.restore->ChooseAbove();
  if (config.discovery) {
    options.discovery->has_marker = config.marker != nullptr;
    options.discovery->limit = voter_limit_;
  } else {
    options.config_hash =
        cluster::HashConfiguration(options_.bootstrap.token, config.initial_cluster);
  }
  return options;
}

void Startup::StartOver() {
  DropBootstrap();
  disk_.recheck().Cancel();
  if (const absl::Status blank = disk_.ResetToEmpty(); !blank.ok()) return done_(blank);
  context_.Info(fmt::format("reset the data directory to join as a new member: uuid={}",
                            disk_.identity().node_uuid));
  BecomeMember();
}

// Polls the backup until this node is a member. After an automatic restore, also polls the members
// named in the backup, because the settings may not list them.
void Startup::PollBackup() {
  if (disk_.identity().cluster_id != 0) return;
  const auto decide = [this, generation = driver_generation_,
                       asked = context_.runtime.Uptime()](const cluster::RecoveryFacts& seen) {
    if (generation != driver_generation_ || !context_.active()) return;
    if (backup_ends_ != seen.backups) backup_unchanged_since_ = context_.runtime.Uptime();
    backup_ends_ = seen.backups;
    bootstrap_->OnBackup(DecideFromBackup(facts_, seen, options_, asked - backup_unchanged_since_));
    Later(kStorePollInterval, [this] { PollBackup(); });
  };
  backups_->Read(
      /*cluster_id=*/0, kStoreTimeout, Lineage(), [this, decide](const BackupSurvey::Found& found) {
        if (!facts_.automatic_restore) return decide({.processes = {}, .backups = found.ends});
        SurveyAll(context_, node_status(), cluster::OthersOf(*facts_.automatic_restore, 0),
                  [=, this](const PeerStatuses& processes) {
                    // Keep the last response of an unreachable peer, which may just be restarting.
                    cluster::RecoveryFacts seen{.processes = {}, .backups = found.ends};
                    for (const cluster::PeerStatus& peer : processes) {
                      if (peer.node_status.ok())
                        last_answers_.insert_or_assign(peer.who.name, peer);
                    }
                    for (const auto& [name, peer] : last_answers_) seen.processes.push_back(peer);
                    decide(seen);
                  });
      });
}

// Downloads a backup into restore/, and then plans again, so that the node bootstraps as if kvctl
// had restored it. `cluster_id` selects a backup under --backup-url, or is 0 for --restore-from.
void Startup::StageBackup(uint64_t cluster_id) {
  const absl::Duration begun = context_.runtime.Uptime();
  const absl::StatusOr<bool> staged = disk_.StageBackup(options_.restore, cluster_id);
  if (staged.ok() && !*staged) {
    const std::string wanted = fmt::format(
        "a backup to create the cluster from; run \"kvctl snapshot restore - --data-dir {} < "
        "FILE\" on the machine or in the pod of \"{}\"",
        options_.storage.data_dir, context_.config.name);
    if (wait_log_limit_.Allow(begun)) context_.Info("waiting for " + wanted);
    context_.Report(disk_.identity().state, {wanted});
    return Later(kKvctlRestorePollInterval, [this, cluster_id] { StageBackup(cluster_id); });
  }
  plan_.reset();
  if (staged.ok()) return Start();
  Halt(std::string(Message(staged.status())));
  // Back off, so that a corrupt backup is not downloaded continuously.
  Later(2 * kStorePollInterval + 10 * (context_.runtime.Uptime() - begun), [this] { Start(); });
}

void Startup::OpenData(const std::optional<raft::Members>& joined) {
  DropBootstrap();
  const cluster::Identity& identity = disk_.identity();
  context_.Info(fmt::format("member of the cluster: cluster={:x} member={:x} name={}",
                            identity.cluster_id, identity.member_id, identity.name));
  // With discovery, a sole voter must check that its data is not an old copy before it may lead.
  const bool may_be_old =
      context_.config.discovery && identity.initialized && identity.superseded_by == 0;
  absl::Status prepared = identity.initialized ? absl::OkStatus() : disk_.CreateData(joined);
  // The member is starting normally although --force-new-cluster names its cluster. Record the
  // request as rejected, so that the leftover flag cannot take effect at a later start.
  if (options_.force.cluster_id == identity.cluster_id)
    prepared.Update(disk_.RejectForceRequest(options_.force.request));
  absl::StatusOr<MemberData> data =
      prepared.ok() ? disk_.Open(DataDirectory::LogAccess::kWrite) : prepared;
  if (!data.ok()) return Fail(data.status());
  if (!may_be_old) return done_(std::move(data));
  const cluster::LoneVoter voter{.cluster_id = identity.cluster_id,
                                 .members = NewestMembers(data->stored),
                                 .last_index = data->Summary().last().index()};
  if (!voter.members.IsSoleVoter(identity.member_id)) return done_(std::move(data));
  unchecked_data_ = *std::move(data);
  CheckSoleVoter(context_, disk_, node_status(), voter).Start([this](const auto& unconfirmed) {
    if (!unconfirmed.ok()) return;  // The process is ending.
    unchecked_data_->unconfirmed = *unconfirmed;
    done_(*std::exchange(unchecked_data_, std::nullopt));
  });
}

void Startup::Halt(std::string reason) {
  if (reason == halt_reason_) return;
  DropBootstrap();
  halt_reason_ = std::move(reason);
  context_.Enter(NodePhase::kHalted);
  context_.Report(cluster::State::kHalted, {halt_reason_});
  LogHalt();
}

void Startup::LogHalt() {
  context_.Warn("HALTED: " + halt_reason_);
  Later(kHaltLogInterval, [this] { LogHalt(); });
}

void Startup::Close() {
  peer_rpc_handle_->Close();
  if (bootstrap_) bootstrap_->Close();
}

// Requests from other processes and from operators.

absl::Status Startup::Listen() {
  peer_rpc_handle_->Open(&context_.actor.loop());
  const auto serve = [this](const char* method, auto answer) {
    context_.network.Handle(method, ServeOnLoop(peer_rpc_handle_, answer));
  };
  serve(cluster::kHelloCall,
        [this](const std::string& request, absl::Duration, PeerCompletion caller) {
          caller.Answer(AnswerHello(request));
        });
  serve(cluster::kPrepareCall, [this](const std::string& request, absl::Duration,
                                      PeerCompletion caller) {
    const absl::StatusOr<cluster::BootstrapRecord> record = cluster::DecodeRecordRequest(request);
    if (!record.ok()) return caller.Answer(record.status());
    if (bootstrap_) return bootstrap_->OnPrepare(*record, std::move(caller));
    caller.Answer(cluster::EncodeVerdict(
        FailedPrecondition("is {}", ToString(cluster::StateOf(node_status())))));
  });
  // A running member replaces this handler.
  serve(cluster::kJoinCall, [this](const std::string&, absl::Duration, PeerCompletion caller) {
    caller.Answer(
        cluster::RetryJoin(node_status().backup().empty()
                               ? "it is not a running cluster member yet"
                               : "it is waiting to bootstrap a cluster from a restored backup; "
                                 "empty members need --initial-cluster-state=new to take part"));
  });
  return context_.process.OnDiskLocked();
}

absl::StatusOr<std::string> Startup::AnswerHello(const std::string& request) {
  ASSIGN_OR_RETURN(const cluster::Hello hello, cluster::DecodeHello(request));
  const MemberOptions& config = context_.config;
  if (hello.to_name() == config.name) {
    if (bootstrap_) bootstrap_->OnHello(hello.self());
    return cluster::EncodeHello(node_status());
  }
  // The process has called itself, for example through NAT or an alias of its host.
  if (hello.self().name() == config.name && config.discovery && !config.in_stateful_set()) {
    return NotFound(
        "the address belongs to \"{}\", which is the name of this process; if that --join entry "
        "refers to this machine, set --name={}",
        config.name, hello.to_name());
  }
  return NotFound("the address belongs to \"{}\"; check {}", config.name,
                  config.discovery ? "the peer names and addresses" : "--initial-cluster");
}

cluster::NodeStatus Startup::node_status() const {
  cluster::NodeStatus status = bootstrap_ ? bootstrap_->bootstrap().node_status()
                                          : StatusOf(MakeBootstrapOptions(), disk_.identity());
  if (!halt_reason_.empty()) status.set_state(kvd::internal::HALTED);
  status.set_on_probation(disk_.identity().on_probation);
  add_running_status_(status);
  return status;
}

std::vector<cluster::ListedMember> Startup::likely_peers() const {
  if (bootstrap_) return bootstrap_->bootstrap().peers();
  const MemberOptions& config = context_.config;
  if (!config.in_stateful_set()) return {};
  return config.discovery->Pods(0, config.discovery->max_initial_members);
}

void Startup::Forget(uint64_t cluster_id, BootstrapDriver::Forgotten done) {
  if (bootstrap_) return bootstrap_->Forget(cluster_id, std::move(done));
  const cluster::Identity& identity = disk_.identity();
  std::move(done)(
      identity.initialized
          ? FailedPrecondition("\"{}\" is a member of cluster {:x} and still has its data",
                               context_.config.name, identity.cluster_id)
          : Unavailable("this process is starting or halted; see \"kvctl status\""));
}

}  // namespace kv
