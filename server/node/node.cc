#include "server/node/node.h"

#include <fmt/format.h>
#include <rocksdb/env.h>

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/failpoint.h"
#include "base/mark.h"
#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "server/cluster/etcd_directory.h"
#include "server/cluster/hello.h"
#include "server/node/lease_parts.h"
#include "server/replica/forward.h"
#include "server/replica/recovery.h"
#include "storage/files.h"

namespace kv {
namespace {

constexpr int kWorkThreads = 2;
constexpr absl::Duration kLockRetry = absl::Seconds(1);
constexpr absl::Duration kLockReport = absl::Seconds(10);
constexpr absl::Duration kDataLook = absl::Milliseconds(20);
constexpr size_t kLogBlockCacheBytes = size_t{1} << 20;  // Only a start reads the log's database.

absl::Status Refuse(std::string_view sentence) {
  return MakeStatus(absl::StatusCode::kFailedPrecondition, "{}", sentence);
}

}  // namespace

std::string RaiseClusterVersion(uint32_t version) {
  kvd::internal::ClusterVersion body;
  body.set_version(version);
  return EncodeCommand(kvd::internal::CLUSTER_VERSION, body.SerializeAsString());
}

Node::Node(Runtime& runtime, Network& network, rocksdb::Env* env, NodeConfig config)
    : runtime_(runtime),
      network_(network),
      env_(env),
      config_(std::move(config)),
      handle_(std::make_shared<LoopHandle>()),
      loop_(runtime.NewSequence("node")) {
  handle_->Open(loop_.get());
}

Node::~Node() {
  if (bootstrap_) bootstrap_->Close();
  handle_->Close();
  loop_->Stop();
  state_check_.reset();
  keeper_.reset();
  bootstrap_.reset();
  sole_voter_.reset();
  if (leases_) leases_->Close();
  replica_.reset();
  leases_.reset();
  machine_.reset();
  if (lock_ != nullptr) env_->UnlockFile(lock_);
}

std::string Node::Path(std::string_view name) const {
  return fmt::format("{}/{}", config_.data_dir, name);
}

void Node::Start(absl::AnyInvocable<void(absl::Status) &&> started) {
  loop_->Post([this, started = std::move(started)]() mutable {
    loop_->AssertCurrent();
    started_ = std::move(started);
    absl::Status status = CreateDirectories(env_, config_.data_dir);
    status.ok() ? TakeLock() : Answer(std::move(status));
  });
}

void Node::Answer(absl::Status status) {
  if (started_ == nullptr) return;
  const bool contradiction = status.code() == absl::StatusCode::kFailedPrecondition ||
                             status.code() == absl::StatusCode::kDataLoss;
  if (config_.discovery && contradiction) return Halt(std::string(Message(status)));
  if (status.ok()) SetMembershipStatus(cluster::State::kMember, {});
  auto started = std::move(started_);
  started_ = nullptr;
  std::move(started)(std::move(status));
}

void Node::TakeLock() {
  if (stopping_) return;
  const std::string path = Path("LOCK");
  const rocksdb::Status locked = env_->LockFile(path, &lock_);
  if (locked.ok()) {
    absl::Status status = LoadIdentity();
    if (status.ok()) status = PrepareRestore();
    if (status.ok()) status = OpenPorts();
    if (!status.ok()) return Answer(std::move(status));
    return MustForce() ? ForceNewCluster() : BecomeMember();
  }
  lock_ = nullptr;
  // RocksDB first opens the file. Only a later error means that another process holds the lock.
  if (locked.ToString().find("open a file for lock") != std::string::npos) {
    Answer(FromRocks(locked, fmt::format("cannot lock {}; check the directory's owner and "
                                         "permissions",
                                         path)));
    return;
  }
  const absl::Duration now = runtime_.Uptime();
  if (!lock_reported_ || now - *lock_reported_ >= kLockReport) {
    lock_reported_ = now;
    Log(LineLevel::kWarn, fmt::format("another process uses the data directory; waiting until it "
                                      "ends: data-dir={}",
                                      config_.data_dir));
  }
  loop_->PostAfter(kLockRetry, [this] {
    loop_->AssertCurrent();
    TakeLock();
  });
}

absl::Status Node::LoadIdentity() {
  RETURN_IF_ERROR(cluster::CheckNotEtcd(env_, config_.data_dir));
  const std::string path = Path("identity");
  ASSIGN_OR_RETURN(std::optional<cluster::Identity> identity, cluster::ReadIdentity(env_, path));
  ASSIGN_OR_RETURN(const bool has_member, FileExists(env_, Path("member")));
  if (!identity && has_member) {
    return Refuse(fmt::format(
        "{} is missing beside {}: this disk holds a member's data, but not who it is; restore the "
        "file, or replace the member: \"kvctl member remove\" and \"kvctl member add\" on a live "
        "member, and start with an empty data directory",
        path, Path("member")));
  }
  if (!identity) {
    identity.emplace();
    const uint64_t high = runtime_.Random();
    const uint64_t low = runtime_.Random();
    identity->node_uuid = cluster::MakeNodeUuid(high, low);
  }
  identity_ = *std::move(identity);
  RETURN_IF_ERROR(CheckSlot());
  switch (identity_.state) {
    case cluster::State::kHalted:
      break;  // Never on a disk.
    case cluster::State::kRemoved:
      if (config_.discovery) {
        ChooseNextUuid();
        break;
      }
      return Refuse(
          fmt::format("this member was removed from its cluster and cannot come back: member={:x} "
                      "cluster={:x}; empty {} and add it as a new one with \"kvctl member add {}\"",
                      identity_.member_id, identity_.cluster_id, config_.data_dir, config_.name));
    case cluster::State::kStale:
      if (config_.discovery) {
        ChooseNextUuid();
        break;
      }
      return Refuse(fmt::format("{} is older than what its member {:x} acknowledged: {}",
                                config_.data_dir, identity_.member_id, StaleNextStep()));
    case cluster::State::kBlank:
    case cluster::State::kPromised:
      if (has_member) {
        return Refuse(
            fmt::format("{} says that this disk is {}, but {} exists; one of them is "
                        "from another disk: restore the right one, or start with an "
                        "empty data directory",
                        path, ToString(identity_.state), Path("member")));
      }
      if (config_.initial_cluster_exists && identity_.state == cluster::State::kPromised &&
          !HoldsBackup(identity_.record->founders)) {
        return Refuse(fmt::format(
            "{} has promised to found a cluster, and the founding has not finished; finish it with "
            "--initial-cluster-state=new, or empty the data directory to join another cluster",
            path));
      }
      break;
    case cluster::State::kMember:
      RETURN_IF_ERROR(CheckName());
      break;
  }
  ++identity_.boot_epoch;
  return cluster::WriteIdentity(env_, path, identity_);
}

absl::Status Node::CheckName() const {
  const bool listed = std::ranges::find(config_.initial_cluster, identity_.name,
                                        &cluster::Listed::name) != config_.initial_cluster.end();
  if (identity_.name != config_.name && listed) {
    return Refuse(
        fmt::format("{} holds the data of member \"{}\", which --initial-cluster lists beside this "
                    "one, \"{}\"; "
                    "correct --data-dir or --name",
                    config_.data_dir, identity_.name, config_.name));
  }
  return absl::OkStatus();
}

// The backup stays until the state made from it is durable. After a crash before that, the next
// start makes the state again.
absl::Status Node::PrepareRestore() {
  if (identity_.data_laid) return RemoveRestore(env_, config_.data_dir);
  // PrepareBackup makes an interrupted attempt again.
  if (!config_.restore_from.empty()) RETURN_IF_ERROR(AbandonRestore(env_, config_.data_dir));
  ASSIGN_OR_RETURN(restore_, FindRestore(env_, config_.data_dir));
  RETURN_IF_ERROR(CheckPromisedBackup());
  if (!restore_) return absl::OkStatus();
  if (!config_.restore_from.empty() && identity_.state == cluster::State::kBlank) {
    return Refuse(fmt::format(
        "there are two backups: --restore-from={}, and one that was restored into {} ({}); remove "
        "the flag, or empty the data directory",
        config_.restore_from, config_.data_dir, HeldBackup()));
  }
  // Before any promise, so that the other disks are not bound to a damaged one.
  RETURN_IF_ERROR(VerifySnapshot(env_, restore_->snapshot).status());
  Log(LineLevel::kInfo,
      fmt::format("this disk holds a restored backup of cluster {:x} for a new cluster: {}",
                  restore_->order.cluster_id, restore_->order.Describe()));
  return absl::OkStatus();
}

// The other founders rely on what the record says about this disk.
absl::Status Node::CheckPromisedBackup() const {
  if (identity_.state == cluster::State::kBlank) return absl::OkStatus();
  const cluster::Founder* self =
      identity_.record ? identity_.record->Find(identity_.name) : nullptr;
  const std::string promised = self == nullptr ? "" : self->backup;
  if (promised == HeldBackup()) return absl::OkStatus();
  if (!promised.empty()) {
    return Refuse(fmt::format(
        "{} has promised to found a cluster with a backup ({}), but {} does not hold it "
        "any more; empty the data directory and restore the backup again",
        config_.data_dir, promised, Path("restore")));
  }
  // A disk that joined discards its backup. An only founder may have got one after its promise,
  // from PrepareBackup or FoundFromOwnData.
  if (identity_.state == cluster::State::kMember &&
      (!identity_.record || identity_.record->founders.size() == 1)) {
    return absl::OkStatus();
  }
  return Refuse(fmt::format(
      "{} holds a backup to be restored, and a disk that is {} already; restore into an "
      "empty data directory",
      config_.data_dir, ToString(identity_.state)));
}

absl::Status Node::OpenPorts() {
  if (std::exchange(ports_open_, true) || !config_.disk_taken) return absl::OkStatus();
  return config_.disk_taken();
}

// Founds or joins a cluster if the disk is not a member yet.
void Node::BecomeMember() {
  MakeBootstrap();
  bootstrap_->Start([this](absl::Status status) {
    loop_->AssertCurrent();
    OnMember(std::move(status));
  });
}

void Node::MakeBootstrap() {
  cluster::BootstrapDriver::Parts parts{
      .runtime = &runtime_,
      .network = &network_,
      .loop = loop_.get(),
      .env = env_,
      .identity_path = Path("identity"),
      .desired = config_.desired,
      .names = config_.names,
      .marker = config_.marker,
      .log = [this](std::string_view line) { Log(LineLevel::kInfo, line); },
      .warn = [this](std::string_view line) { Log(LineLevel::kWarn, line); },
      .add_running_status =
          [this](cluster::NodeStatus& node_status) {
            loop_->AssertCurrent();
            AddRunningStatus(node_status);
          },
      .begin_anew =
          [this] {
            // BeginAnew replaces the driver, which is on the stack now.
            loop_->Post([this] {
              loop_->AssertCurrent();
              BeginAnew();
            });
          },
      .report = [this](
                    cluster::State state,
                    const std::vector<std::string>& waits) { SetMembershipStatus(state, waits); }};
  bootstrap_ = std::make_unique<cluster::BootstrapDriver>(std::move(parts), MakeBootstrapOptions(),
                                                          identity_);
}

cluster::BootstrapOptions Node::MakeBootstrapOptions() const {
  cluster::BootstrapOptions options{.name = config_.name,
                                    .list = config_.initial_cluster,
                                    .discovery = config_.discovery,
                                    .peer_urls = config_.peer_urls,
                                    .client_urls = config_.client_urls,
                                    .token_hash = cluster::HashToken(config_.initial_cluster_token),
                                    .config_hash = {},
                                    .version = config_.version,
                                    .machine_version = config_.machine_version,
                                    .cluster_exists = config_.initial_cluster_exists,
                                    .backup = HeldBackup()};
  if (options.discovery) options.discovery->has_marker = config_.marker != nullptr;
  if (!config_.discovery) {
    options.config_hash =
        cluster::HashConfiguration(config_.initial_cluster_token, config_.initial_cluster);
  }
  return options;
}

void Node::OnMember(absl::Status status) {
  if (stopping_) return;
  identity_ = bootstrap_->identity();
  if (!status.ok()) return Answer(std::move(status));
  const bool had_data = identity_.data_laid;
  absl::StatusOr<OpenLog> log = OpenData();
  if (!log.ok()) return Answer(log.status());
  const bool votes_alone = NewestMembers(log->stored).IsSoleVoter(identity_.member_id);
  if (config_.discovery && had_data && votes_alone) return ConfirmSoleVoter(*std::move(log));
  StartReplica(*std::move(log));
}

absl::StatusOr<Node::OpenLog> Node::OpenData() {
  if (!work_loop_) work_loop_ = runtime_.NewWorkQueue("machine-work", kWorkThreads);
  if (!identity_.data_laid) {
    MARK("node.lay_down");
    RETURN_IF_ERROR(PrepareBackup());
    RETURN_IF_ERROR(CreateData());
  } else {
    for (const std::string_view part : {"member/log", "member/STATE"}) {
      ASSIGN_OR_RETURN(const bool exists, FileExists(env_, Path(part)));
      if (exists) continue;
      return Refuse(fmt::format(
          "{} is missing: the data of member {:x} is lost, and a member that forgot must not vote; "
          "\"kvctl member remove {:x}\" and \"kvctl member add {}\" on a live member, and start "
          "with "
          "an empty data directory",
          Path(part), identity_.member_id, identity_.member_id, config_.name));
    }
  }
  const absl::Duration begun = runtime_.Uptime();
  OpenLog log;
  ASSIGN_OR_RETURN(log.store, OpenLogStore(/*create=*/false));
  ASSIGN_OR_RETURN(LogStore::Contents contents, log.store->Load());
  const Position last = contents.last();
  ASSIGN_OR_RETURN(
      log.floor, Floor::Open(env_, Path("member/log/FLOOR"),
                             {.cluster_id = identity_.cluster_id, .member_id = identity_.member_id},
                             contents));
  ASSIGN_OR_RETURN(machine_, KvMachine::Open(MachineOptions()));
  const raft::Members members = machine_->members();
  // Only a founder is in every configuration of its log. A member that joined later first replays
  // older ones, and may have been stopped while it did.
  if (identity_.record && !members.IsMember(identity_.member_id) &&
      !members.IsRemoved(identity_.member_id)) {
    return Refuse(
        fmt::format("{} holds the state of a cluster that does not know member {:x}; it "
                    "is from another disk: restore the right one, or replace the member",
                    Path("member"), identity_.member_id));
  }
  ASSIGN_OR_RETURN(log.stored, Recover(std::move(contents), *log.store, *log.floor, *machine_));
  log.stored.first_start = identity_.boot_epoch == 1;
  Log(LineLevel::kInfo, fmt::format("log and state are open: log={} term={} state={} took={}ms",
                                    last.index, log.stored.hard_state.term, log.stored.applied,
                                    absl::ToInt64Milliseconds(runtime_.Uptime() - begun)));
  return log;
}

// Until data_laid is durable, this member has sent nothing, so data that a crash left incomplete is
// made again. After that, a missing log or state is lost data and an error.
absl::Status Node::CreateData() {
  const std::string path = Path("member");
  if (!identity_.record) restore_.reset();  // A disk that joined gets its data from the leader.
  const Position at = restore_ ? kRestoredPosition : kFoundingPosition;
  RETURN_IF_ERROR(RemoveDirectory(env_, path));
  RETURN_IF_ERROR(CreateDirectory(env_, path));
  {
    ASSIGN_OR_RETURN(const std::unique_ptr<LogStore> log, OpenLogStore(/*create=*/true));
    ASSIGN_OR_RETURN(const LogStore::Contents contents, log->Load());
    RETURN_IF_ERROR(
        Floor::Open(env_, Path("member/log/FLOOR"),
                    {.cluster_id = identity_.cluster_id, .member_id = identity_.member_id},
                    contents)
            .status());
    LogUpdate begin;
    begin.hard_state = HardState{.term = at.term, .vote = 0};
    begin.reset = at;
    RETURN_IF_ERROR(log->Commit({&begin, 1}));
  }
  FAILPOINT("member.log_laid", true);
  RETURN_IF_ERROR(CreateState(at));
  FAILPOINT("member.state_laid", true);
  const std::optional<MemberRecord> record = RecordOf(FirstMembers(), identity_.member_id);
  if (record) identity_.published_urls = record->peer_urls;
  identity_.data_laid = true;
  RETURN_IF_ERROR(cluster::WriteIdentity(env_, Path("identity"), identity_));
  FAILPOINT("member.data_laid", true);
  restore_.reset();
  return RemoveRestore(env_, config_.data_dir);
}

absl::Status Node::CreateState(Position at) {
  if (!restore_) return KvMachine::Create(MachineOptions(), at, FirstMembers());
  ASSIGN_OR_RETURN(const Snapshot snapshot, VerifySnapshot(env_, restore_->snapshot));
  raft::Members members = FirstMembers();
  // Members of a cluster that was given up for this one learn it when they come back. A cluster
  // that began with any other backup says nothing to them: theirs may still be in use.
  const auto before = raft::DecodeMembers(snapshot.manifest.members);
  if (before && identity_.supersedes != 0) {
    members.removed = before->removed;
    std::ranges::copy(before->All(), std::back_inserter(members.removed));
    std::erase_if(members.removed, [&members](MemberId id) { return members.IsMember(id); });
    std::ranges::sort(members.removed);
  }
  return KvMachine::CreateFromSnapshot(
      MachineOptions(), at, members, snapshot,
      {.revision_bump = restore_->order.bump, .mark_compacted = restore_->order.mark_compacted});
}

// A member that joined begins with the members that admitted it. The log brings the current ones
// before it has a vote.
raft::Members Node::FirstMembers() const {
  if (!identity_.record) return bootstrap_->joined().value_or(raft::Members());
  const bool managed = config_.discovery.has_value();
  raft::Members members;
  for (const cluster::Founder& founder : identity_.record->founders) {
    (founder.learner ? members.learners : members.voters).push_back(founder.member_id);
    // The leader promotes a managed learner anyway.
    const bool joins_as_voter = founder.learner && !managed;
    members.records[founder.member_id] = Encode(MemberRecord{.name = founder.name,
                                                             .peer_urls = founder.peer_urls,
                                                             .client_urls = founder.client_urls,
                                                             .node_uuid = founder.node_uuid,
                                                             .joins_as_voter = joins_as_voter,
                                                             .managed = managed});
  }
  std::ranges::sort(members.voters);
  std::ranges::sort(members.learners);
  return members;
}

absl::StatusOr<std::unique_ptr<LogStore>> Node::OpenLogStore(bool create) {
  DatabaseOptions options{
      .write_ahead_log = true,
      .memtable_bytes = config_.log_memtable_bytes,
      .block_cache_bytes = kLogBlockCacheBytes,
      .create_if_missing = create,
      .on_background_error = [this](const absl::Status& status) {
        config_.fatal(fmt::format("the log cannot be written: {}", Message(status)));
      }};
  const std::string path = Path("member/log");
  ASSIGN_OR_RETURN(std::unique_ptr<Database> database,
                   config_.open_database ? config_.open_database(path, options)
                                         : OpenRocksDatabase(env_, path, options));
  return std::make_unique<LogStore>(std::move(database));
}

KvMachineOptions Node::MachineOptions() {
  return {.env = env_,
          .data_dir = Path("member"),
          .machine_version = config_.machine_version,
          .memtable_bytes = config_.memtable_bytes,
          .block_cache_bytes = config_.block_cache_bytes,
          .record_cache_bytes = config_.record_cache_bytes,
          .command_fields_max = config_.command_fields_max,
          .record_cache_hash = KeyedHash{runtime_.Random(), runtime_.Random()},
          .work = [this](absl::AnyInvocable<void()&&> task) { work_loop_->Post(std::move(task)); },
          .on_background_error =
              [this](const absl::Status& status) {
                config_.fatal(fmt::format("the state cannot be written: {}", Message(status)));
              },
          .open_database = config_.open_database,
          .on_leases =
              [this](std::vector<LeaseChange> changes) {
                if (leases_) leases_->OnLeases(std::move(changes));
              }};
}

void Node::StartReplica(OpenLog log) {
  LocalIdentity self{.cluster_id = identity_.cluster_id,
                     .member_id = identity_.member_id,
                     .name = config_.name,
                     .node_uuid = identity_.node_uuid,
                     .boot_epoch = identity_.boot_epoch,
                     .machine_version = config_.machine_version,
                     .peer_urls = config_.peer_urls};
  ReplicaOptions options;
  options.tick = config_.tick;
  options.raft = config_.raft;
  options.inflight_bytes_max = config_.inflight_bytes_max;
  options.flush_log_bytes = config_.flush_log_bytes;
  options.data_dir = Path("member");
  options.raise_cluster_version =
      [machine = machine_.get()](uint32_t version) -> std::optional<std::string> {
    if (machine->cluster_version() >= version) return std::nullopt;
    return RaiseClusterVersion(version);
  };
  Replica::Parts parts;
  parts.runtime = &runtime_;
  parts.network = &network_;
  parts.machine = machine_.get();
  parts.env = env_;
  parts.log_store = std::move(log.store);
  parts.floor = std::move(log.floor);
  parts.fatal = config_.fatal;
  parts.noted_of = [machine = machine_.get()](MemberId member) {
    const std::map<MemberId, Index> noted = machine->maintenance().acknowledged;
    const auto at = noted.find(member);
    return at == noted.end() ? Index{0} : at->second;
  };
  parts.found_stale = OnLoop(handle_, [this](const std::string& evidence) {
    loop_->AssertCurrent();
    EndAsStale(evidence);
  });
  parts.on_leader_change = [this](MemberId) { leases_->OnLeadership(); };
  parts.metrics = config_.metrics;
  KeepLeases();
  replica_ = std::make_unique<Replica>(std::move(self), std::move(options), std::move(parts),
                                       std::move(log.stored));
  ServeLeases();
  replica_->Start();
  state_check_ = std::make_unique<StateCheck>(
      StateCheck::Parts{.runtime = &runtime_,
                        .network = &network_,
                        .replica = replica_.get(),
                        .machine = machine_.get(),
                        .loop = loop_.get(),
                        .work = work_loop_.get(),
                        .log = [this](std::string_view line) { Log(LineLevel::kWarn, line); }},
      config_.state_check_interval);
  state_check_->Start();
  KeepMembers();
  TickMembershipLater();
  if (config_.discovery) TickMarker();
  if (forming_ && !forming_->formed()) return;  // TickMarker calls Answer later.
  Answer(absl::OkStatus());
}

// Called before the replica starts, because replica and machine call the keeper from then on.
void Node::KeepLeases() {
  LeaseKeeper::Parts parts = LeaseParts(runtime_, machine_, replica_);
  parts.election_timeout = config_.tick * config_.raft.election_ticks;
  parts.metrics = config_.lease_metrics;
  leases_ = std::make_unique<LeaseKeeper>(std::move(parts));
}

// Other members forward calls that only the leader's lessor can answer.
void Node::ServeLeases() {
  replica_->AnswerAsLeader(
      kLeaseCall, ServeOnLoop(handle_, [this](const std::string& request, absl::Duration deadline,
                                              PeerCaller caller) {
        leases_->Serve(request, deadline,
                       [caller = std::move(caller)](absl::StatusOr<std::string> result) mutable {
                         caller.Answer(std::move(result));
                       });
      }));
}

void Node::KeepMembers() {
  keeper_ = std::make_unique<MemberKeeper>(
      MemberKeeper::Parts{.runtime = &runtime_,
                          .network = &network_,
                          .replica = replica_.get(),
                          .machine = machine_.get(),
                          .loop = loop_.get(),
                          .desired = config_.count_decides ? config_.desired : nullptr,
                          .log = [this](std::string_view line) { Log(LineLevel::kInfo, line); },
                          .removed =
                              [this](uint64_t by) {
                                loop_->AssertCurrent();
                                const bool own = by == 0 || by == identity_.cluster_id;
                                own ? EndAsRemoved() : EndAsSuperseded(by);
                              }},
      MemberKeeper::Options{.reconciler = config_.reconciler,
                            .poll_interval = config_.desired_poll_interval,
                            .note_interval = config_.note_interval,
                            .self = OwnNodeStatus(),
                            .discovers = config_.discovery.has_value()});
  keeper_->Start();
}

void Node::AwaitData(absl::AnyInvocable<void() &&> done) {
  handle_->Post([this, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    LookForData(std::move(done));
  });
}

void Node::LookForData(absl::AnyInvocable<void() &&> done) {
  if (stopping_ || halted_) return;
  if (machine_->applied() != kFoundingPosition ||
      machine_->members().IsVoter(identity_.member_id)) {
    SetMembershipStatus(cluster::State::kMember, {});
    return std::move(done)();
  }
  SetMembershipStatus(cluster::State::kMember, {"the data of the cluster, from its leader"});
  loop_->PostAfter(kDataLook, [this, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    LookForData(std::move(done));
  });
}

void Node::Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped) {
  loop_->Post([this, drain, stopped = std::move(stopped)]() mutable {
    loop_->AssertCurrent();
    stopping_ = true;
    stopped_ = std::move(stopped);
    if (!replica_ || halted_) return Close();
    replica_->Stop(drain, OnLoop(handle_, [this] {
                     loop_->AssertCurrent();
                     Close();
                   }));
  });
}

void Node::Close() {
  if (bootstrap_) bootstrap_->Close();
  std::move(stopped_)();
}

}  // namespace kv
