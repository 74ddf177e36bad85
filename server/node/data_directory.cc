#include "server/node/data_directory.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <rocksdb/env.h>

#include <algorithm>
#include <iterator>
#include <span>
#include <utility>

#include "base/failpoint.h"
#include "base/mark.h"
#include "base/status.h"
#include "server/backup/restore.h"
#include "server/cluster/hello.h"
#include "server/node/cluster_of_one.h"
#include "server/node/refusal.h"
#include "server/replica/forward.h"
#include "server/replica/recovery.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/etcd/directory.h"
#include "storage/etcd/import.h"

namespace kv {
namespace {

constexpr size_t kLogBlockCacheBytes = size_t{1} << 20;  // Small: the log is read only at startup.
constexpr std::string_view kAside = "removed-";
// Directory prefix for the data of a replaced cluster. Only an operator may delete that data.
constexpr std::string_view kSuperseded = "superseded-";

constexpr std::string_view kDamagedFiles = "damaged";
constexpr std::string_view kHistoryFile = "repairs";
constexpr std::string_view kFloorFile = "member/log/FLOOR";

// Whether an error of opening a database means that data is gone.
bool IsDamage(const absl::Status& error) {
  return absl::IsDataLoss(error) || absl::IsNotFound(error);
}

// Returns the entries of a damaged log if it contains the last applied position, otherwise none.
raft::StoredState Salvage(LogStore::Contents log, const KvMachine& machine) {
  const Position applied = machine.applied();
  if (!log.Holds(applied)) {
    log.base = applied;
    log.entries.clear();
  }
  return {.hard_state = log.hard_state,
          .base = log.base,
          .base_members = machine.members(),
          .entries = std::move(log.entries),
          .applied = applied.index};
}

std::string_view WithoutScheme(std::string_view url) {
  return url.substr(std::min(url.find(':'), url.size()));
}

// `managed` is true if the cluster was created under discovery.
raft::Members FoundingMembers(const cluster::FoundingRecord& record, bool managed) {
  raft::Members members;
  for (const cluster::Founder& founder : record.founders) {
    (founder.learner ? members.learners : members.voters).push_back(founder.member_id);
    // A managed learner needs no `joins_as_voter`, because the leader promotes it anyway.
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

}  // namespace

DataDirectory::DataDirectory(NodeContext& context, OnLeases on_leases,
                             std::function<void()> history_changed)
    : context_(context),
      config_(context.config),
      env_(context.env),
      on_leases_(std::move(on_leases)),
      history_changed_(std::move(history_changed)),
      state_damage_(
          std::make_shared<StateDamage>(OnLoop(context.handle, [this] { OnStateDamage(); }))),
      peer_urls_(config_.peer_urls) {}

DataDirectory::~DataDirectory() {
  opened_.reset();
  if (lock_ != nullptr) env_->UnlockFile(lock_);
}

std::string DataDirectory::Path(std::string_view name) const {
  return fmt::format("{}/{}", config_.data_dir, name);
}

std::string DataDirectory::AsidePath() const {
  const bool is_stale = identity_.state == cluster::State::kStale && identity_.superseded_by == 0;
  if (is_stale && log_damaged()) return Path(kDamagedFiles);
  const std::string_view prefix = identity_.superseded_by == 0 ? kAside : kSuperseded;
  return Path(fmt::format("{}{:x}", prefix, identity_.member_id));
}

std::string DataDirectory::NewUuid() {
  const uint64_t high = context_.runtime.Random();
  return cluster::MakeNodeUuid(high, context_.runtime.Random());
}

absl::Status DataDirectory::Write(cluster::Identity identity) {
  RETURN_IF_ERROR(cluster::WriteIdentity(env_, Path("identity"), identity));
  identity_ = std::move(identity);
  return absl::OkStatus();
}

// Locking and loading the disk.

absl::StatusOr<bool> DataDirectory::TryLock() {
  if (!config_.etcd_dir.empty()) RETURN_IF_ERROR(PrepareLayout());
  RETURN_IF_ERROR(CheckVersion());
  RETURN_IF_ERROR(CreateDirectories(env_, config_.data_dir));
  const std::string path = Path("LOCK");
  const rocksdb::Status locked = env_->LockFile(path, &lock_);
  if (locked.ok()) return true;
  lock_ = nullptr;
  // LockFile opens the file, then locks it. If the open succeeded, another process has the lock.
  if (locked.ToString().find("open a file for lock") == std::string::npos) return false;
  return FromRocks(
      locked, fmt::format("cannot lock {}; check the directory's owner and permissions", path));
}

// A conversion runs only now, after the process has checked its settings, certificates and ports.
// So etcd can still start if kvd refuses one of them.
absl::Status DataDirectory::PrepareLayout() {
  if (IsEtcdDirectory(env_, config_.etcd_dir)) {
    context_.Info("converting the data of etcd: data-dir=" + config_.etcd_dir);
    context_.Report(identity_.state, {"the conversion of etcd's data"});
  }
  const auto warnings = PrepareEtcdLayout(env_, config_.etcd_dir, config_.etcd_wal_dir);
  if (!warnings.ok()) {
    // FAILED_PRECONDITION would keep the process up, but it has no directory yet.
    return MakeStatus(absl::StatusCode::kAborted, "cannot prepare the data directory {}: {}",
                      config_.etcd_dir, Message(warnings.status()));
  }
  for (const std::string& warning : *warnings) context_.Warn(warning);
  return absl::OkStatus();
}

// Fails if this release does not support the data's version. Load and Open handle damaged files.
absl::Status DataDirectory::CheckVersion() const {
  const auto named = StateDirectory::ReadMachineVersion(env_, Path("member"));
  if (IsDiskError(named.status()) && !IsDamage(named.status())) return named.status();
  std::optional<uint32_t> version = named.value_or(std::nullopt);
  if (!version) {
    const auto restore = FindRestore(env_, config_.data_dir);
    if (IsDiskError(restore.status())) return restore.status();
    if (!restore.ok() || !*restore) return absl::OkStatus();
    version = (*restore)->order.machine_version;
  }
  const absl::Status supported =
      CheckMachineVersion("the data in " + config_.data_dir, *version, config_.machine_version);
  if (supported.ok()) return absl::OkStatus();
  return FinalRefusal(fmt::format("{}; nothing was changed", Message(supported)));
}

absl::Status DataDirectory::Load() {
  LoadHistory();
  RETURN_IF_ERROR(LoadIdentity());
  // Open the log early, to detect damage before answering peers. Open() reports other errors.
  if (identity_.state == cluster::State::kMember && identity_.initialized) {
    if (!opened_) {
      if (absl::StatusOr<MemberData> data = OpenLogAndState(); data.ok())
        opened_ = *std::move(data);
    }
    // A damaged log makes the disk STALE, except after a fork, where the operator must decide.
    if (log_damaged() && identity_.superseded_by == 0 && !MUTANT("repair.damaged_log_waits")) {
      identity_.state = cluster::State::kStale;
      identity_.formed = false;
      identity_.next_uuid = NewUuid();
    }
  }
  return LoadBackup();
}

absl::Status DataDirectory::LoadIdentity() {
  const std::string path = Path("identity");
  ASSIGN_OR_RETURN(const bool has_member, FileExists(env_, Path("member")));
  auto read = cluster::ReadIdentity(env_, path);
  if (has_member && read.ok() && !*read) read = absl::DataLossError(path + " is missing");
  if (has_member && absl::IsDataLoss(read.status())) return LoadWithoutIdentity(read.status());
  ASSIGN_OR_RETURN(std::optional<cluster::Identity> identity, std::move(read));
  if (!identity) identity.emplace().node_uuid = NewUuid();
  identity_ = *std::move(identity);
  ASSIGN_OR_RETURN(const bool gives_up, ShouldGiveUpCluster(has_member));
  if (gives_up) return GiveUpCluster();
  // Prefer the published peer URLs to guessed ones, so that a guess never changes the member's
  // address. If only the scheme differs, use the guessed URLs, so that TLS can be turned on or off.
  if (config_.peer_urls_are_guessed && !identity_.published_urls.empty() &&
      !std::ranges::equal(peer_urls_, identity_.published_urls, {}, WithoutScheme, WithoutScheme)) {
    peer_urls_ = identity_.published_urls;
    context_.Info(
        fmt::format("keeping the peer URLs of the last start, because "
                    "--initial-advertise-peer-urls is not set: peer-urls={}",
                    fmt::join(peer_urls_, ",")));
  }
  RETURN_IF_ERROR(CheckIdentity(has_member));
  const bool ended =
      identity_.state == cluster::State::kRemoved || identity_.state == cluster::State::kStale;
  if (ended && identity_.next_uuid.empty()) identity_.next_uuid = NewUuid();
  ++identity_.boot_epoch;
  return Write(identity_);
}

// Replaces a lost identity in memory by a STALE one, with the ids from the log's FLOOR file.
absl::Status DataDirectory::LoadWithoutIdentity(const absl::Status& damage) {
  OnLogDamage(damage);
  const absl::StatusOr<Floor::Owner> owner = Floor::ReadOwner(env_, Path(kFloorFile));
  if (!owner.ok()) {
    return FailedPrecondition("{}, and the log does not name its member either; {}",
                              Message(damage), kReplaceMemberStep);
  }
  identity_.state = cluster::State::kStale;
  identity_.node_uuid = NewUuid();
  identity_.next_uuid = NewUuid();
  identity_.boot_epoch = 1;
  identity_.cluster_id = owner->cluster_id;
  identity_.member_id = owner->member_id;
  identity_.name = config_.name;
  identity_.initialized = true;
  return absl::OkStatus();
}

// Whether to discard an unused cluster of one. Runs before the ports open, so no peer sees it.
absl::StatusOr<bool> DataDirectory::ShouldGiveUpCluster(bool has_member) {
  if (identity_.state == cluster::State::kMember && !has_member) {
    // If the data was moved aside, a crash has interrupted GiveUpCluster.
    ASSIGN_OR_RETURN(const bool moved, FileExists(env_, AsidePath()));
    if (moved) return true;
  }
  if (!IsFoundedAloneButListsOthers(config_, identity_)) return false;
  if (identity_.initialized) {
    ASSIGN_OR_RETURN(opened_, OpenLogAndState());
  }
  if (history_.damaged()) return false;  // Keep damaged data: it may only appear to be empty.
  return ShouldGiveUpClusterOfOne(config_, identity_, opened_ ? &*opened_ : nullptr);
}

absl::Status DataDirectory::GiveUpCluster() {
  opened_.reset();
  context_.Info(fmt::format(
      "giving up the cluster of one on this disk, because it was never written to and the settings "
      "name other members: cluster={:x} data-dir={}",
      identity_.cluster_id, config_.data_dir));
  // `next_uuid` need not be stored first: no peer sees it until the blank identity is durable.
  identity_.next_uuid = NewUuid();
  return MakeBlank();
}

absl::Status DataDirectory::CheckIdentity(bool has_member) const {
  const cluster::State state = identity_.state;
  const bool renamed = state != cluster::State::kBlank && identity_.name != config_.name;
  const auto& list = config_.discovery ? config_.discovery->slots : config_.initial_cluster;
  const bool listed = std::ranges::count(list, identity_.name, &cluster::ListedMember::name) > 0;
  // Allow a rename if the old name is no longer listed: with --join, names default to the host.
  const bool has_moved = identity_.initialized && !list.empty() && !listed;
  if (config_.discovery && renamed && !has_moved) {
    return FailedPrecondition(
        "{} holds the data of \"{}\", and this is \"{}\"; start each member with its own volume",
        config_.data_dir, identity_.name, config_.name);
  }
  if (state == cluster::State::kRemoved && !config_.discovery) {
    return FailedPrecondition(
        "this member was removed from its cluster and cannot come back: member={:x} "
        "cluster={:x}; empty {} and add it as a new one with \"kvctl member add {}\"",
        identity_.member_id, identity_.cluster_id, config_.data_dir, config_.name);
  }
  if (state == cluster::State::kStale && !config_.discovery && !log_damaged()) {
    if (identity_.superseded_by != 0) {
      return FailedPrecondition("cluster {:x} was given up, and cluster {:x} replaces it; {}",
                                identity_.cluster_id, identity_.superseded_by, StaleNextStep());
    }
    return FailedPrecondition("{} is older than what its member {:x} acknowledged: {}",
                              config_.data_dir, identity_.member_id, StaleNextStep());
  }
  if ((state == cluster::State::kBlank || state == cluster::State::kPromised) && has_member) {
    return FailedPrecondition(
        "{} says that this disk is {}, but {} exists; one of them is from another disk: restore "
        "the right one, or start with an empty data directory",
        Path("identity"), ToString(state), Path("member"));
  }
  if (state == cluster::State::kPromised && config_.initial_cluster_exists &&
      !HoldsBackup(identity_.record->founders)) {
    return FailedPrecondition(
        "{} has promised to found a cluster, and the founding has not finished; finish it with "
        "--initial-cluster-state=new, or empty the data directory to join another cluster",
        Path("identity"));
  }
  if (state == cluster::State::kMember && renamed && listed) {
    return FailedPrecondition(
        "{} holds the data of member \"{}\", which --initial-cluster lists beside this one, "
        "\"{}\"; correct --data-dir or --name",
        config_.data_dir, identity_.name, config_.name);
  }
  return absl::OkStatus();
}

// Loads and verifies the backup in restore/, if any. Deletes it only once the state made from it is
// durable, so that a start after a crash can make the state again.
absl::Status DataDirectory::LoadBackup() {
  if (identity_.initialized) return RemoveUsedRestore();
  // Discard an interrupted restore, because FirstBackup repeats it.
  if (!config_.restore_from.empty()) RETURN_IF_ERROR(AbandonRestore(env_, config_.data_dir));
  ASSIGN_OR_RETURN(const std::optional<PendingRestore> restore,
                   FindRestore(env_, config_.data_dir));
  if (restore) backup_ = restore->order.Describe();
  RETURN_IF_ERROR(CheckPromisedBackup());
  if (!restore) return absl::OkStatus();
  if (RestoresFromFile() && identity_.state == cluster::State::kBlank) {
    return FailedPrecondition(
        "there are two backups: --restore-from={}, and one that was restored into {} ({}). To use "
        "the restored one, remove the --restore-* flags on all members. To discard it, empty the "
        "data directory",
        config_.restore_from, config_.data_dir, backup_);
  }
  // Verify the backup now, before other founders promise to create a cluster from it.
  RETURN_IF_ERROR(VerifySnapshot(env_, restore->snapshot, restore->order.checksums).status());
  context_.Info(fmt::format("this disk holds a restored backup of {} for a new cluster: {}",
                            OriginOf(restore->order.cluster_id), backup_));
  return absl::OkStatus();
}

// A crash can leave restore/ behind before the member first runs, or during a forced recovery,
// whose restore has no SHA-256. Any other one comes from an operator, who expects its data.
absl::Status DataDirectory::RemoveUsedRestore() {
  const auto restore = FindRestore(env_, config_.data_dir).value_or(std::nullopt);
  const bool has_run = opened_ && (!opened_->stored.entries.empty() ||
                                   opened_->stored.base.index > cluster::kRestoredPosition.index);
  if (has_run && restore && !restore->order.sha256.empty()) {
    return FinalRefusal(BackupBesideMember(config_.data_dir));
  }
  return RemoveRestore(env_, config_.data_dir);
}

// Fails if restore/ does not hold the backup that the founding record lists for this disk.
absl::Status DataDirectory::CheckPromisedBackup() const {
  if (identity_.state == cluster::State::kBlank) return absl::OkStatus();
  const cluster::Founder* self =
      identity_.record ? identity_.record->Find(identity_.name) : nullptr;
  const std::string promised = self == nullptr ? "" : self->backup;
  if (promised == backup_) return absl::OkStatus();
  if (!promised.empty()) {
    return FailedPrecondition(
        "{} has promised to found a cluster with a backup ({}), but {} does not hold it "
        "any more; empty the data directory and restore the backup again",
        config_.data_dir, promised, Path("restore"));
  }
  // Allow an unexpected backup in two cases. A disk that has joined will discard it. A single
  // founder may have received it after its promise, from FirstBackup or ForcedRecovery.
  if (identity_.state == cluster::State::kMember &&
      (!identity_.record || identity_.record->founders.size() == 1)) {
    return absl::OkStatus();
  }
  return FailedPrecondition(
      "{} holds a backup to be restored, and a disk that is {} already; restore into an "
      "empty data directory",
      config_.data_dir, ToString(identity_.state));
}

bool DataDirectory::RestoresFromFile() const {
  return !config_.restore_from.empty() && config_.restore_from != kRestoreFromKvctl;
}

absl::StatusOr<bool> DataDirectory::AwaitsBackup() {
  const bool only_founder = identity_.record && identity_.record->founders.size() == 1;
  if (config_.restore_from != kRestoreFromKvctl || !only_founder || identity_.initialized) {
    return false;
  }
  ASSIGN_OR_RETURN(const bool prepared, RequestRestore(env_, config_.data_dir));
  return !prepared;
}

// Log and state.

absl::StatusOr<MemberData> DataDirectory::Open(const std::optional<raft::Members>& joined) {
  if (!identity_.initialized) {
    MARK("node.lay_down");
    // A member that joined starts with the member list from the join response. Replication updates
    // that list before the member becomes a voter.
    RETURN_IF_ERROR(CreateData(
        identity_.record ? FoundingMembers(*identity_.record, config_.discovery.has_value())
                         : joined.value_or(raft::Members())));
  }
  if (!opened_) {
    ASSIGN_OR_RETURN(opened_, OpenLogAndState());
  }
  if (identity_.state == cluster::State::kMember && log_damaged()) {
    return absl::DataLossError(history_.log_damage);
  }
  opened_->stored.first_start = identity_.boot_epoch == 1;
  return *std::exchange(opened_, std::nullopt);
}

absl::StatusOr<MemberData> DataDirectory::OpenLogAndState() {
  const absl::Duration begun = context_.runtime.Uptime();
  MemberData data;
  LogStore::Contents contents;
  const absl::Status log = OpenLog(/*create=*/false, data, contents);
  if (!IsDamage(log)) RETURN_IF_ERROR(log);
  if (!log.ok()) OnLogDamage(log);
  const Position last = contents.last();
  ASSIGN_OR_RETURN(data.machine,
                   log.ok() ? OpenState(contents) : KvMachine::Open(MachineOptions()));
  OnStateDamage();
  const raft::Members members = data.machine->members();
  // Refuse a state that does not list this member. Check only founders, because a member that
  // joined may have stopped while replaying configurations from before it was added.
  if (identity_.record && data.machine->IsTrusted() && !members.IsMember(identity_.member_id) &&
      !members.IsRemoved(identity_.member_id)) {
    return FailedPrecondition(
        "{} holds the state of a cluster that does not know member {:x}; it "
        "is from another disk: restore the right one, or replace the member",
        Path("member"), identity_.member_id);
  }
  auto stored = log.ok()
                    ? Recover(identity_.member_id, contents, *data.log, *data.floor, *data.machine)
                    : log;
  if (IsDamage(stored.status())) {
    MARK("repair.log_is_damaged_at_start");
    OnLogDamage(stored.status());
    stored = Salvage(std::move(contents), *data.machine);
  } else if (stored.ok() && identity_.state == cluster::State::kMember) {
    WithdrawLogDamage(/*repaired=*/false);
  }
  ASSIGN_OR_RETURN(data.stored, std::move(stored));
  Remember(data);
  context_.Info(fmt::format("log and state are open: log={} term={} state={} took={}ms", last.index,
                            data.stored.hard_state.term, data.stored.applied,
                            absl::ToInt64Milliseconds(context_.runtime.Uptime() - begun)));
  return data;
}

absl::StatusOr<std::unique_ptr<KvMachine>> DataDirectory::OpenState(const LogStore::Contents& log) {
  absl::StatusOr<std::unique_ptr<KvMachine>> machine = KvMachine::Open(MachineOptions());
  if (machine.ok() && (*machine)->applied().index < log.base.index) {
    machine =
        MakeStatus(absl::StatusCode::kDataLoss,
                   "the state in {} has lost writes: it is at entry {}, but had reached entry {}",
                   Path("member"), (*machine)->applied().index, log.base.index);
  }
  if (!IsDamage(machine.status())) return machine;
  MARK("repair.state_cannot_be_opened");
  return KvMachine::OpenPlaceholder(MachineOptions(), log.base,
                                    raft::DecodeMembers(log.base_members).value_or(raft::Members()),
                                    Message(machine.status()));
}

absl::Status DataDirectory::Inspect() {
  ASSIGN_OR_RETURN(const MemberData data, Open(std::nullopt));
  std::vector<Committed> committed;
  for (const EntryPtr& entry : data.stored.entries) {
    if (entry->index > data.stored.applied && entry->index <= data.stored.commit)
      committed.push_back({entry});
  }
  for (std::span<const Committed> run = committed;
       !run.empty() && data.machine->health() != raft::Health::kStalled;) {
    run = run.subspan(data.machine->Apply(run).size());
  }
  Remember(data);
  return absl::OkStatus();
}

void DataDirectory::Remember(const MemberData& data) {
  const raft::StoredState& stored = data.stored;
  const AppliedState state = data.machine->applied_state();
  const bool is_applied = state.applied.index >= stored.commit;
  holding_ = {.term = stored.hard_state.term,
              .last = stored.entries.empty() ? stored.base : stored.entries.back()->position(),
              .commit = std::max(stored.applied, stored.commit),
              .revision = is_applied ? state.revision : 0,
              .members = NewestMembers(stored),
              .time_ms = is_applied ? state.time_ms : 0,
              .stale = identity_.state == cluster::State::kStale};
  ancestors_ = cluster::DecodeAncestors(data.machine->Ancestors());
}

void DataDirectory::Describe(cluster::NodeStatus& status) const {
  status.superseded_by = identity_.superseded_by;
  // Report no data until log and state are created. Any existing files will be replaced.
  if (!identity_.initialized) return;
  if (!status.holds) {
    status.holds = holding_;
    status.ancestors = ancestors_;
  }
  if (!status.holds) return;
  status.holds->state_damaged = state_damage_->kind() != StateDamage::Kind::kNone;
  status.holds->log_damaged = log_damaged();
}

// Creates log and state, and then stores `identity_.initialized`. Leftovers of a crashed attempt
// are deleted first. That is safe, because an uninitialized member has sent no Raft message.
absl::Status DataDirectory::CreateData(const raft::Members& members) {
  ASSIGN_OR_RETURN(const std::optional<PendingRestore> restore, FirstBackup());
  const Position at = restore ? cluster::kRestoredPosition : cluster::kFoundingPosition;
  RETURN_IF_ERROR(RemoveDirectory(env_, Path("member")));
  RETURN_IF_ERROR(CreateDirectory(env_, Path("member")));
  ForgetDamage();
  {
    MemberData data;
    LogStore::Contents none;
    RETURN_IF_ERROR(OpenLog(/*create=*/true, data, none));
    LogUpdate begin;
    begin.hard_state = HardState{.term = at.term, .vote = 0};
    begin.reset = at;
    RETURN_IF_ERROR(data.log->Commit({&begin, 1}));
  }
  FAILPOINT("member.log_laid", true);
  RETURN_IF_ERROR(CreateState(at, members, restore));
  FAILPOINT("member.state_laid", true);
  const std::optional<MemberRecord> record = RecordOf(members, identity_.member_id);
  if (record) identity_.published_urls = record->peer_urls;
  identity_.initialized = true;
  RETURN_IF_ERROR(Write(identity_));
  FAILPOINT("member.data_laid", true);
  return RemoveRestore(env_, config_.data_dir);
}

// Returns the backup to create the first state from, or nullopt. A disk that joined uses none. Only
// a single founder fetches the backup of --restore-from.
absl::StatusOr<std::optional<PendingRestore>> DataDirectory::FirstBackup() {
  if (!identity_.record) return std::optional<PendingRestore>();
  ASSIGN_OR_RETURN(std::optional<PendingRestore> restore, FindRestore(env_, config_.data_dir));
  if (restore || !RestoresFromFile() || identity_.record->founders.size() > 1) return restore;
  RestoreOptions options = config_.restore_order;
  context_.Report(identity_.state, {"the restore of the backup " + config_.restore_from});
  // Start above all revisions under --backup-url, which an earlier restore may have used.
  if (config_.backup.store != nullptr) {
    const absl::Status read = backup::BeginAboveClusters(*config_.backup.store, options);
    if (!read.ok()) context_.Warn(std::string(Message(read)));
  }
  const absl::StatusOr<SnapshotInfo> backup =
      config_.restore_backup
          ? config_.restore_backup(env_, options)
          : AddRestore(
                env_,
                backup::WithVersionCheck(OpenSnapshotFile(env_, config_.restore_from,
                                                          {.history = !options.mark_compacted}),
                                         config_.machine_version),
                config_.data_dir, options);
  // If the object store is unavailable, exit instead of halting, so that a restart retries.
  if (absl::IsUnavailable(backup.status())) return backup.status();
  if (!backup.ok()) {
    return FailedPrecondition(
        "the cluster cannot begin with the backup {}: {}; name a good one, and start "
        "this member again",
        config_.restore_from, Message(backup.status()));
  }
  for (const std::string& warning : backup->warnings) context_.Warn(warning);
  context_.Info(fmt::format("beginning with a backup of {}: path={} revision={}",
                            OriginOf(backup->header.cluster_id), config_.restore_from,
                            backup->header.revision));
  return FindRestore(env_, config_.data_dir);
}

absl::Status DataDirectory::CreateState(Position at, raft::Members members,
                                        const std::optional<PendingRestore>& restore) {
  if (!restore) return KvMachine::Create(MachineOptions(), at, members);
  ASSIGN_OR_RETURN(const Snapshot snapshot,
                   VerifySnapshot(env_, restore->snapshot, restore->order.checksums));
  // After a forced recovery, the old members are recorded as removed, so that they stop when they
  // come back. An ordinary restore does not do that, because the old cluster may still be in use.
  const auto before = raft::DecodeMembers(snapshot.manifest.members);
  std::vector<cluster::Ancestor> ancestors;
  if (before && identity_.supersedes != 0) {
    ancestors.push_back({restore->order.cluster_id, snapshot.manifest.position, *before});
    // After a fork, this disk may replace its own successor. Record that cluster as an ancestor
    // too, at kFoundingPosition, because none of its data is kept.
    if (identity_.supersedes != restore->order.cluster_id) {
      ancestors.push_back({identity_.supersedes, cluster::kFoundingPosition});
    }
    members.removed = before->removed;
    std::ranges::copy(before->All(), std::back_inserter(members.removed));
    std::erase_if(members.removed, [&members](MemberId id) { return members.IsMember(id); });
    std::ranges::sort(members.removed);
  }
  return KvMachine::CreateFromSnapshot(MachineOptions(), at, members, snapshot,
                                       {.revision_bump = restore->order.bump,
                                        .mark_compacted = restore->order.mark_compacted,
                                        .ancestors = cluster::EncodeAncestors(ancestors)});
}

// Opens the log and its floor into `data`, and reads the log into `contents`. If only the floor
// fails, `data.log` and `contents` are still set.
absl::Status DataDirectory::OpenLog(bool create, MemberData& data, LogStore::Contents& contents) {
  DatabaseOptions options{
      .write_ahead_log = true,
      .memtable_bytes = config_.log_memtable_bytes,
      .block_cache_bytes = kLogBlockCacheBytes,
      .create_if_missing = create,
      .on_background_error =
          [this](const absl::Status& status) {
            config_.fatal(fmt::format("the log cannot be written: {}", Message(status)));
          },
      .on_damage = OnLoop(context_.handle, std::bind_front(&DataDirectory::OnLogDamage, this))};
  const std::string path = Path("member/log");
  ASSIGN_OR_RETURN(std::unique_ptr<Database> database,
                   config_.open_database ? config_.open_database(path, options)
                                         : OpenRocksDatabase(env_, path, options));
  data.log = std::make_unique<LogStore>(std::move(database));
  ASSIGN_OR_RETURN(contents, data.log->Load());
  if (!create && contents.empty()) {
    return MakeStatus(absl::StatusCode::kDataLoss, "the Raft log in {} has lost all its entries",
                      path);
  }
  ASSIGN_OR_RETURN(data.floor, Floor::Open(env_, Path(kFloorFile),
                                           {.cluster_id = identity_.cluster_id,
                                            .member_id = identity_.member_id},
                                           contents));
  return absl::OkStatus();
}

KvMachineOptions DataDirectory::MachineOptions() {
  return {
      .env = env_,
      .data_dir = Path("member"),
      .machine_version = config_.machine_version,
      .memtable_bytes = config_.memtable_bytes,
      .block_cache_bytes = config_.block_cache_bytes,
      .record_cache_bytes = config_.record_cache_bytes,
      .command_fields_max = config_.command_fields_max,
      .record_cache_hash = KeyedHash{context_.runtime.Random(), context_.runtime.Random()},
      .work = [this](absl::AnyInvocable<void()&&> task) { context_.work->Post(std::move(task)); },
      .work_after = std::bind_front(&Executor::PostAfter, context_.work.get()),
      .on_background_error =
          [this](const absl::Status& status) {
            config_.fatal(fmt::format("the state cannot be written: {}", Message(status)));
          },
      .open_database = config_.open_database,
      .on_leases = on_leases_,
      .damage = state_damage_,
      .damaged_dir = Path(kDamagedFiles)};
}

// Damage.

void DataDirectory::LoadHistory() {
  using Kind = StateDamage::Kind;
  history_ = repair::History::Read(env_, Path(kHistoryFile));
  context_.handle->Post(history_changed_);
  if (history_.damaged()) {
    context_.Warn("damaged disk, found before this start: " +
                  (log_damaged() ? history_.log_damage : history_.state_damage));
  }
  if (history_.state_damage.empty() || MUTANT("repair.damage_is_forgotten")) return;
  state_damage_->Report(history_.diverged ? Kind::kDiverged : Kind::kRemembered,
                        history_.state_damage);
}

void DataDirectory::UpdateHistory(repair::History next) {
  next.UpdateSuspect(config_.now());
  if (next == history_) return;
  for (const auto part : {&repair::History::log_damage, &repair::History::state_damage}) {
    const std::string& finding = next.*part;
    if (!finding.empty() && finding != history_.*part) context_.Warn("damaged disk: " + finding);
  }
  if (next.last_repair != history_.last_repair) {
    context_.Warn("repair: the damaged files are replaced; check the disk");
  } else if (!next.damaged()) {
    context_.Info("repair: the files of this member are sound again");
  }
  history_ = std::move(next);
  const absl::Status written = history_.Write(env_, Path(kHistoryFile));
  if (!written.ok()) context_.Warn(Message(written));
  context_.handle->Post(history_changed_);
}

void DataDirectory::OnStateDamage() {
  StateDamage::Finding finding = state_damage_->finding();
  repair::History next = history_;
  for (; state_repairs_ < finding.repairs; ++state_repairs_) next.CountRepair(config_.now());
  next.state_damage = std::move(finding.text);
  next.diverged = finding.kind == StateDamage::Kind::kDiverged;
  UpdateHistory(std::move(next));
}

void DataDirectory::OnLogDamage(const absl::Status& damage) {
  repair::History next = history_;
  if (!log_damaged()) next.log_damage = Message(damage);
  UpdateHistory(std::move(next));
}

void DataDirectory::WithdrawLogDamage(bool repaired) {
  repair::History next = history_;
  next.log_damage.clear();
  if (repaired) next.CountRepair(config_.now());
  UpdateHistory(std::move(next));
}

void DataDirectory::ForgetDamage() {
  state_damage_->OnReplaced();
  state_repairs_ = state_damage_->finding().repairs;
  repair::History next{.last_repair = history_.last_repair,
                       .repair_before = history_.repair_before};
  if (log_damaged() && !identity_.record)
    next.CountRepair(config_.now());  // The disk has joined again.
  UpdateHistory(std::move(next));
}

bool DataDirectory::CheckSmallFiles() {
  // Report damage only if two checks agree, because a snapshot may be replacing the state.
  const auto check_state = [this] { return StateDirectory::CheckStateFile(env_, Path("member")); };
  if (const absl::Status state = check_state(); absl::IsDataLoss(state) && state == check_state()) {
    state_damage_->Report(StateDamage::Kind::kFiles, Message(state));
  }
  const auto identity = cluster::ReadIdentity(env_, Path("identity"));
  absl::Status status = identity.status();
  if (status.ok() && !*identity) status = absl::DataLossError(Path("identity") + " is missing");
  status.Update(Floor::ReadOwner(env_, Path(kFloorFile)).status());
  if (absl::IsDataLoss(status)) OnLogDamage(status);
  return status.ok();
}

void DataDirectory::RemoveDamagedFilesIfShort() {
  const std::string path = Path(kDamagedFiles);
  if (!config_.measure_disk || !FileExists(env_, path).value_or(false)) return;
  const std::optional<DiskSpace> disk = config_.measure_disk();
  if (!disk || disk->free > 2 * disk->used || !RemoveDirectory(env_, path).ok()) return;
  context_.Info(fmt::format("repair: deleted {}, because the disk is short of space", path));
}

// Retiring this disk's member.

void DataDirectory::EndAsRemoved() {
  MARK("node.ends_as_removed");
  EndAs(cluster::State::kRemoved,
        fmt::format("this member was removed from its cluster: member={:x} cluster={:x}; it will "
                    "not start again {}{}",
                    identity_.member_id, identity_.cluster_id,
                    config_.discovery ? "as this one in " : "from ", config_.data_dir));
}

void DataDirectory::EndAsStale(std::string_view evidence) {
  MARK("node.ends_as_stale");
  EndAs(cluster::State::kStale,
        fmt::format("this disk is older than what its member acknowledged: {}; {}", evidence,
                    StaleNextStep()));
}

void DataDirectory::EndAsDamaged() {
  if (identity_.state != cluster::State::kMember) return;
  MARK("repair.running_member_gives_up_its_id");
  std::string message =
      fmt::format("damaged disk: member {:x} never votes again; kvd restarts", identity_.member_id);
  // After a restart without any file, this process could create a new, empty cluster.
  if (!RecordEnd(cluster::State::kStale, message) && !env_->FileExists(Path("member")).ok()) {
    return config_.fatal(
        fmt::format("the files in {} were deleted while kvd was running", config_.data_dir));
  }
  (config_.restart ? config_.restart : config_.fatal)(message);
}

void DataDirectory::SetSupersededBy(uint64_t by) {
  if (std::exchange(identity_.superseded_by, by) == by) return;
  if (const absl::Status written = Write(identity_); !written.ok()) config_.fatal(Message(written));
}

std::string DataDirectory::GiveUpForSuccessor() {
  std::string message =
      fmt::format("cluster {:x} was given up, and cluster {:x} replaces it: this member stops; {}",
                  identity_.cluster_id, identity_.superseded_by, StaleNextStep());
  RecordEnd(cluster::State::kStale, message);
  return message;
}

std::string DataDirectory::StaleNextStep() const {
  if (identity_.superseded_by != 0) {
    if (!config_.discovery) {
      return fmt::format(
          "to join the new cluster, run \"kvctl member add {} --peer-urls={}\" on one of its "
          "members, and start "
          "with an empty data directory and --initial-cluster-state=existing; keep {} if you may "
          "still need its data",
          config_.name, fmt::join(peer_urls_, ","), config_.data_dir);
    }
    return fmt::format(
        "its next start asks to join the new cluster as a new member; the old data is kept in {}",
        AsidePath());
  }
  if (config_.discovery) {
    return fmt::format(
        "an old copy of it was restored, or it lost synced data. This member stops. Its next start "
        "asks to join as a new member. The old data in {} is kept until a leader accepts it",
        config_.data_dir);
  }
  return fmt::format(
      "an old copy of it was restored, or it lost synced data. It must not vote any more: on a "
      "live member \"kvctl member remove {:x}\" and \"kvctl member add {}\", then start with an "
      "empty data directory instead of {}",
      identity_.member_id, config_.name, config_.data_dir);
}

void DataDirectory::EndAs(cluster::State state, std::string message) {
  if (!context_.active || identity_.state != cluster::State::kMember) return;
  const bool in_order =
      RecordEnd(state, message) && state == cluster::State::kRemoved && config_.removed;
  (in_order ? config_.removed : config_.fatal)(message);
}

// Stores `state` in the identity. If that fails, appends the error to `message` and returns false.
bool DataDirectory::RecordEnd(cluster::State state, std::string& message) {
  identity_.state = state;
  identity_.formed = false;
  if (config_.discovery) identity_.next_uuid = NewUuid();
  // `kubeadm reset` removes the member, and empties its directory at once. It must stay empty.
  if (state == cluster::State::kRemoved && env_->FileExists(Path("identity")).IsNotFound())
    return true;
  const absl::Status written = Write(identity_);
  if (!written.ok()) message += fmt::format(" (which could not be recorded: {})", Message(written));
  return written.ok();
}

// Requires `identity_.next_uuid`. Crash-safe: the BLANK identity is written last, so the next start
// repeats an interrupted call.
absl::Status DataDirectory::MakeBlank() {
  const std::string member = Path("member");
  ASSIGN_OR_RETURN(const bool exists, FileExists(env_, member));
  if (log_damaged()) RETURN_IF_ERROR(Write(identity_));  // Persist the STALE state first.
  if (exists) {
    // Delete the data that was moved aside earlier, so that only one old copy remains.
    ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, config_.data_dir));
    for (const std::string& name : names) {
      if (name.starts_with(kAside) || (name == kDamagedFiles && log_damaged()))
        RETURN_IF_ERROR(RemoveDirectory(env_, Path(name)));
    }
    const std::string aside = AsidePath();
    RETURN_IF_ERROR(FromRocks(env_->RenameFile(member, aside),
                              fmt::format("cannot rename {} to {}", member, aside)));
  }
  RETURN_IF_ERROR(SyncDirectory(env_, config_.data_dir));
  cluster::Identity blank;
  blank.node_uuid = identity_.next_uuid;
  blank.boot_epoch = 1;
  return Write(std::move(blank));
}

void DataDirectory::RemoveOldCopies() {
  if (std::exchange(copies_removed_, true)) return;
  const absl::StatusOr<std::vector<std::string>> names = ListDirectory(env_, config_.data_dir);
  if (!names.ok()) return;
  for (const std::string& name : *names) {
    if (!name.starts_with(kAside)) continue;
    // Capture the context instead of `this`, because the task may outlive this object.
    context_.work->Post([context = &context_, path = Path(name)] {
      const absl::Status removed = RemoveDirectory(context->env, path);
      context->Info(fmt::format("deleted the old data of this disk: path={}{}", path,
                                removed.ok() ? "" : fmt::format(" failed={}", Message(removed))));
    });
  }
}

}  // namespace kv
