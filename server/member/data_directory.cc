#include "server/member/data_directory.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <rocksdb/env.h>

#include <algorithm>
#include <iterator>
#include <span>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "base/failpoint.h"
#include "base/status.h"
#include "server/member/cluster/force.h"
#include "server/member/relocation.h"
#include "server/replica/forward.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr size_t kLogBlockCacheBytes = size_t{1} << 20;  // Small: the log is read only at startup.
constexpr std::string_view kCorruptFiles = "damaged";

std::string_view WithoutScheme(std::string_view url) {
  return url.substr(std::min(url.find(':'), url.size()));
}

// `managed` is true if the cluster was created under discovery.
raft::Members InitialConfiguration(const cluster::BootstrapRecord& record, bool managed) {
  raft::Members members;
  for (const cluster::InitialMember& initial_member : record.initial_members()) {
    (initial_member.learner() ? members.learners : members.voters)
        .push_back(initial_member.member_id());
    // A managed learner needs no `joins_as_voter`, because the leader promotes it anyway.
    const bool joins_as_voter = initial_member.learner() && !managed;
    members.records[initial_member.member_id()] =
        Encode(MemberRecord{.name = initial_member.name(),
                            .peer_urls = cluster::ToVector(initial_member.peer_urls()),
                            .client_urls = cluster::ToVector(initial_member.client_urls()),
                            .node_uuid = initial_member.node_uuid(),
                            .joins_as_voter = joins_as_voter,
                            .managed = managed});
  }
  std::ranges::sort(members.voters);
  std::ranges::sort(members.learners);
  return members;
}

raft::Members WithoutUrls(raft::Members members, const std::vector<std::string>& urls) {
  for (auto& [id, encoded] : members.records) {
    MemberRecord record = DecodeMemberRecord(encoded).value_or(MemberRecord());
    if (std::erase_if(record.peer_urls, std::bind_front(HasAddress, urls)) > 0)
      encoded = Encode(record);
  }
  return members;
}

}  // namespace

DataDirectory::DataDirectory(NodeContext& context, const StorageOptions& storage,
                             OnLeases on_leases, std::function<void()> repair_record_changed)
    : context_(context),
      config_(context.config),
      storage_(storage),
      env_(context.env),
      on_leases_(std::move(on_leases)),
      repair_record_changed_(std::move(repair_record_changed)),
      state_corruption_(std::make_shared<StateCorruption>(
          OnLoop(context.actor.handle(), [this] { OnStateCorruption(); }))),
      peer_urls_(config_.peer_urls) {}

DataDirectory::~DataDirectory() {
  if (lock_ != nullptr) env_->UnlockFile(lock_);
}

std::string DataDirectory::AsidePath() const {
  const bool is_stale = identity_.state == cluster::State::kStale && identity_.superseded_by == 0;
  if (is_stale && log_corrupt()) return Path(kCorruptFiles);
  const std::string_view prefix = identity_.superseded_by == 0 ? kRemovedPrefix : kSupersededPrefix;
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

absl::Status DataDirectory::Create() {
  if (storage_.etcd != nullptr) {
    ASSIGN_OR_RETURN(const auto warnings, storage_.etcd->Prepare(env_));
    for (const std::string& warning : warnings) context_.Warn(warning);
  }
  return CreateDirectories(env_, storage_.data_dir);
}

absl::StatusOr<bool> DataDirectory::TryLock() {
  const std::string path = Path("LOCK");
  const rocksdb::Status locked = env_->LockFile(path, &lock_);
  if (locked.ok()) return true;
  lock_ = nullptr;
  if (IsLockedByOther(locked)) return false;
  return FromRocks(locked, fmt::format("cannot lock {}; check the directory's owner and "
                                       "permissions, and that its file system supports locking",
                                       path));
}

absl::Status DataDirectory::Load(const DiskFacts& facts, const StartPlan& plan) {
  // Preserve `next_uuid` across reloads, because a leader may have already accepted that UUID.
  const std::string next_uuid = identity_.next_uuid;
  identity_ = facts.identity;
  if (plan.step == StartPlan::Step::kRefuse) return absl::OkStatus();
  if (identity_.node_uuid.empty()) identity_.node_uuid = NewUuid();
  if (plan.corruption_confirmed && identity_.superseded_by == 0)
    identity_ = identity_.Retired(cluster::State::kStale);
  if (identity_.is_retired() && identity_.next_uuid.empty())
    identity_.next_uuid = next_uuid.empty() ? NewUuid() : next_uuid;
  unreadable_ = plan.unreadable;
  log_summary_ = unreadable_ ? std::nullopt : facts.holds;
  ancestors_ = facts.ancestors;
  rejected_force_requests_ = facts.rejected_force_requests;
  restores_automatically_ = facts.automatic_restore.has_value();
  backup_ = facts.restore && !identity_.initialized ? facts.restore->Describe() : "";
  halted_ = !plan.acts();
  if (facts.error.ok()) LoadRepairRecord(facts.repair_record);
  if (IsCorruption(facts.voting_error())) {
    OnLogCorruption(facts.voting_error());
  } else if (plan.acts() && identity_.initialized && identity_.state == cluster::State::kMember) {
    WithdrawLogCorruption(/*repaired=*/false);
  }
  corruption_confirmed_ = plan.corruption_confirmed;
  // If the peer URLs are only guessed from the host name, keep the ones that were published
  // earlier, so that a guess never changes the member's address. But if only the scheme differs,
  // use the guessed URLs, so that TLS can be turned on or off.
  if (config_.peer_urls_are_guessed && !identity_.published_urls.empty() &&
      !std::ranges::equal(peer_urls_, identity_.published_urls, {}, WithoutScheme, WithoutScheme)) {
    peer_urls_ = identity_.published_urls;
    context_.Info(
        fmt::format("keeping the previous peer URLs because --initial-advertise-peer-urls is not "
                    "set: peer-urls={}",
                    fmt::join(peer_urls_, ",")));
  }
  // An initial member's log has no member list until the first membership change or log compaction,
  // so fall back to the bootstrap record.
  const bool only_initial_members = facts.members.records.empty() && identity_.record;
  UpdateReplacedUrls(config_, peer_urls_,
                     only_initial_members
                         ? InitialConfiguration(*identity_.record, /*managed=*/false)
                         : facts.members,
                     ancestors_, identity_);
  context_.network.SetReplacedUrls(identity_.replaced_urls);
  if (identity_.replaced_urls.size() > facts.identity.replaced_urls.size()) {
    context_.Warn(
        fmt::format("this member and its peers have new addresses, so it no longer connects to the "
                    "old ones: {}",
                    fmt::join(identity_.replaced_urls, ",")));
  }
  if (plan.removes_restore) RETURN_IF_ERROR(RemoveRestore(env_, storage_.data_dir));
  ++identity_.boot_epoch;
  return plan.acts() && !plan.corruption_confirmed ? Write(identity_) : absl::OkStatus();
}

absl::Status DataDirectory::RejectForceRequest(const std::string& request) {
  if (std::ranges::count(rejected_force_requests_, request) == 0)
    rejected_force_requests_.push_back(request);
  const std::string lines = fmt::format("{}", fmt::join(rejected_force_requests_, "\n"));
  return WriteRecord(env_, Path(kRejectedForceRequestsFile),
                     {.kind = kRejectedForceRequestsKind, .body = lines});
}

// Log and state.

absl::StatusOr<MemberData> DataDirectory::Open(LogAccess access) {
  const absl::Duration begun = context_.runtime.Uptime();
  DatabaseOptions log = LogOptions();
  log.read_only = access == LogAccess::kReadOnly;
  MemberData data = OpenMemberData(identity_, log, MachineOptions());
  OnStateCorruption();  // Records any corruption that opening the state has found.
  // A read-only open tolerates log corruption that is already recorded, so that the caller gets the
  // surviving entries.
  const bool is_known_corruption = log.read_only && log_corrupt() &&
                                   !IsTransientDiskError(data.log_error) &&
                                   IsCorruption(data.log_error);
  if (!is_known_corruption) RETURN_IF_ERROR(data.log_error);
  if (data.machine == nullptr) return data.state_error;
  log_summary_ = data.Summary();
  ancestors_ = cluster::DecodeAncestors(data.machine->store().Ancestors());
  data.stored.first_start = identity_.boot_epoch == 1;
  context_.Info(fmt::format("opened the log and state: log={} term={} state={} took={}ms",
                            log_summary_->last().index(), log_summary_->term(), data.stored.applied,
                            absl::ToInt64Milliseconds(context_.runtime.Uptime() - begun)));
  return data;
}

absl::Status DataDirectory::ReplayLog() {
  ASSIGN_OR_RETURN(const MemberData data, Open(LogAccess::kReadOnly));
  std::vector<Committed> committed;
  for (const EntryPtr& entry : data.stored.entries) {
    if (entry->index > data.stored.applied && entry->index <= data.stored.commit)
      committed.push_back({entry});
  }
  std::span<const Committed> unapplied = committed;
  while (!unapplied.empty() && data.machine->health() != raft::Health::kStalled) {
    const size_t applied_count = data.machine->Apply(unapplied).size();
    unapplied = unapplied.subspan(applied_count);
  }
  log_summary_ = data.Summary();
  return absl::OkStatus();
}

void DataDirectory::Describe(cluster::NodeStatus& status) const {
  status.set_superseded_by(identity_.superseded_by);
  status.set_unreadable(unreadable_ || (identity_.initialized && repair_record_.unreadable()));
  status.set_next_force_number(cluster::NextForceNumber(rejected_force_requests_));
  // Until CreateData has finished, don't report a log: CreateData deletes any existing files.
  if (!identity_.initialized) return;
  if (!status.has_holds()) {
    *status.mutable_ancestors() = ancestors_;
    if (!log_summary_) return;
    *status.mutable_holds() = *log_summary_;
    status.mutable_holds()->set_stale(identity_.state == cluster::State::kStale);
  }
  status.mutable_holds()->set_state_corrupt(state_corruption_->kind() !=
                                            StateCorruption::Kind::kNone);
  status.mutable_holds()->set_log_corrupt(log_corrupt());
  status.mutable_holds()->set_only_bad_values(state_corruption_->only_bad_values());
}

// Creates log and state, and then stores `identity_.initialized`. Leftovers of a crashed attempt
// are deleted first. That is safe, because an uninitialized member has sent no Raft message.
absl::Status DataDirectory::CreateData(const std::optional<raft::Members>& joined) {
  COVER("node.lay_down");
  // A member that joined starts with the member list from the join response. Replication updates
  // that list before the member becomes a voter.
  const raft::Members members =
      identity_.record ? InitialConfiguration(*identity_.record, config_.discovery.has_value())
                       : joined.value_or(raft::Members());
  // A joining member gets its data from the leader, so delete any backup in restore/. That loses
  // nothing, because a node that has a backup joins only a cluster restored from the same one.
  if (!identity_.record) RETURN_IF_ERROR(RemoveRestore(env_, storage_.data_dir));
  ASSIGN_OR_RETURN(const std::optional<PendingRestore> restore,
                   FindRestore(env_, storage_.data_dir));
  const Position at = restore ? cluster::kRestoredPosition : cluster::kBootstrapPosition;
  RETURN_IF_ERROR(RemoveDirectory(env_, Path("member")));
  RETURN_IF_ERROR(CreateDirectory(env_, Path("member")));
  ForgetCorruption();
  {
    MemberData data;
    LogStore::Contents unused_contents;
    DatabaseOptions log = LogOptions();
    log.create_if_missing = true;
    RETURN_IF_ERROR(OpenLog(identity_, log, MachineOptions(), data, unused_contents));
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
  // A member that creates an empty cluster starts on probation (probation.h), in case it
  // really belongs to an existing cluster. A StatefulSet doesn't need that, because the bootstrap
  // marker and the pod names already prevent a second cluster.
  const bool restored =
      restore || (identity_.record && cluster::HoldsBackup(identity_.record->initial_members()));
  identity_.on_probation = identity_.record && !restored && !config_.in_stateful_set();
  identity_.awaits_second_voter =
      restored && identity_.supersedes == 0 && members.voters.size() == 1;
  identity_.initialized = true;
  RETURN_IF_ERROR(Write(identity_));
  FAILPOINT("member.data_laid", true);
  return RemoveRestore(env_, storage_.data_dir);
}

absl::StatusOr<bool> DataDirectory::StageBackup(const RestoreSettings& restore,
                                                uint64_t cluster_id) {
  if (restore.from == kRestoreFromKvctl) return RequestRestore(env_, storage_.data_dir);
  const std::string& source = cluster_id == 0 ? restore.from : restore.backup_url;
  RestoreOptions options = restore.options;
  options.cluster_id = cluster_id;
  context_.Report(identity_.state, {"the restore of the backup " + source});
  RETURN_IF_ERROR(BeginRestore(env_, storage_.data_dir).status());
  RETURN_IF_ERROR(
      WriteFileAtomically(env_, Path(kUnfinishedRestore) + kAutomaticFile, restore.from));
  KV_CHECK(restore.source != nullptr, "the node has no source of backups");
  const absl::StatusOr<SnapshotInfo> backup =
      restore.source->Restore(context_, restore.from, storage_.data_dir, options);
  if (!backup.ok()) {
    RemoveRestore(env_, storage_.data_dir).IgnoreError();  // Don't block a later start.
    return FailedPrecondition(
        "cannot restore the backup {}: {}; retrying. If the error persists, choose another backup "
        "and restart this member",
        source, Message(backup.status()));
  }
  for (const std::string& warning : backup->warnings) context_.Warn(warning);
  context_.Info(fmt::format("restoring a backup of {}: path={} revision={}",
                            OriginOf(backup->header.cluster_id), source, backup->header.revision));
  return true;
}

absl::Status DataDirectory::CreateState(Position at, raft::Members members,
                                        const std::optional<PendingRestore>& restore) {
  if (!restore) return KvStateMachine::Create(MachineOptions(), at, members);
  ASSIGN_OR_RETURN(const Snapshot snapshot,
                   VerifySnapshot(env_, restore->snapshot, restore->options.checksums));
  // After a forced recovery, the old members are recorded as removed, so that they stop when they
  // come back. An ordinary restore does not do that, because the old cluster may still be in use.
  const auto old_members = raft::DecodeMembers(snapshot.manifest.members);
  cluster::Ancestors ancestors;
  if (old_members && identity_.supersedes != 0) {
    // Record the old cluster as an ancestor, but without the addresses that no longer belong to its
    // members (`replaced_urls`). Members that join later poll every recorded address, and don't
    // know which ones to avoid.
    *ancestors.add_clusters() =
        cluster::MakeAncestor(restore->options.cluster_id, snapshot.manifest.position,
                              WithoutUrls(*old_members, identity_.replaced_urls));
    // After a fork, the data may come from one cluster while the cluster being replaced is its
    // successor. Record that successor as an ancestor too, at kBootstrapPosition, because none of
    // its data is kept.
    if (identity_.supersedes != restore->options.cluster_id) {
      *ancestors.add_clusters() =
          cluster::MakeAncestor(identity_.supersedes, cluster::kBootstrapPosition, {});
    }
    members.removed = old_members->removed;
    std::ranges::copy(old_members->All(), std::back_inserter(members.removed));
    std::erase_if(members.removed, [&members](MemberId id) { return members.IsMember(id); });
    std::ranges::sort(members.removed);
  }
  RestoreRecord record{.cluster_id = identity_.cluster_id,
                       .time_ms = absl::ToUnixMillis(config_.now()),
                       .sources = {{restore->options.cluster_id, restore->options.revision}}};
  if (restores_automatically_) record.kind = RestoreRecord::Kind::kAutomatic;
  if (identity_.supersedes != 0) record.kind = RestoreRecord::Kind::kForced;
  return KvStateMachine::CreateFromSnapshot(
      MachineOptions(), at, members, snapshot,
      {.revision_bump = RevisionJump(restore->options, identity_),
       .mark_compacted = restore->options.mark_compacted,
       .ancestors = ancestors.SerializeAsString(),
       .record = record});
}

DatabaseOptions DataDirectory::LogOptions() {
  return {.write_ahead_log = true,
          .memtable_bytes = storage_.log_memtable_bytes,
          .block_cache_bytes = kLogBlockCacheBytes,
          .create_if_missing = false,
          .on_background_error =
              [this](const absl::Status& status) {
                context_.Fail(Annotate(status, "cannot write the log: {}", Message(status)));
              },
          .on_corruption = OnLoop(context_.actor.handle(),
                                  std::bind_front(&DataDirectory::OnLogCorruption, this))};
}

KvStateMachineOptions DataDirectory::MachineOptions() {
  return {
      .env = env_,
      .data_dir = Path("member"),
      .max_cluster_version = config_.max_cluster_version,
      .memtable_bytes = storage_.memtable_bytes,
      .block_cache_bytes = storage_.block_cache_bytes,
      .record_cache_bytes = storage_.record_cache_bytes,
      .command_fields_max = storage_.command_fields_max,
      .record_cache_hash = KeyedHash{context_.runtime.Random(), context_.runtime.Random()},
      .work = [this](absl::AnyInvocable<void()&&> task) { context_.work->Post(std::move(task)); },
      .work_after = std::bind_front(&Executor::PostAfter, context_.work.get()),
      .read_ahead = {.sleeps = std::bind_front(&Runtime::ThreadSleeps, &context_.runtime),
                     .post = std::bind_front(&Executor::Post, context_.read_ahead.get())},
      .on_background_error =
          [this](const absl::Status& status) {
            const auto error = Annotate(status, "cannot write the state: {}", Message(status));
            // Only warn if the flush during a clean shutdown fails, because the log still has all
            // entries.
            context_.phase() == NodePhase::kStopping ? context_.Warn(Message(error))
                                                     : context_.Fail(error);
          },
      .open_database = storage_.open_database,
      .on_leases = on_leases_,
      .corruption = state_corruption_,
      .corrupt_dir = Path(kCorruptFiles),
      .session_limits = storage_.session_limits};
}

// Corruption.

void DataDirectory::LoadRepairRecord(const repair::RepairRecord& stored) {
  using Kind = StateCorruption::Kind;
  const bool changed = repair_record_ != stored;
  repair_record_ = stored;
  if (!changed) return;
  context_.actor.Post(repair_record_changed_);
  if (repair_record_.corrupt()) {
    context_.Warn(
        "disk corruption found before the last restart: " +
        (log_corrupt() ? repair_record_.log_corruption : repair_record_.state_corruption).text);
  }
  // Don't carry over a transient I/O error from the previous run, because it may have cleared;
  // OnStateCorruption overwrites it with the current finding. If the error persists, the next read
  // of that file reports it again.
  if (repair_record_.state_corruption.transient()) return OnStateCorruption();
  if (repair_record_.state_corruption.empty()) return;
  had_state_corruption_ = true;
  state_corruption_->Report(repair_record_.diverged ? Kind::kDiverged : Kind::kRemembered,
                            repair_record_.state_corruption);
}

void DataDirectory::UpdateRepairRecord(repair::RepairRecord next) {
  next.UpdateSuspect(config_.now());
  if (next == repair_record_) return;
  for (const auto part :
       {&repair::RepairRecord::log_corruption, &repair::RepairRecord::state_corruption}) {
    const DiskErrorReport& finding = next.*part;
    if (!finding.empty() && finding != repair_record_.*part)
      context_.Warn("disk corruption: " + finding.text);
  }
  if (next.last_repair != repair_record_.last_repair) {
    context_.Warn("repair: replaced the corrupt files; check the disk");
  } else if (!next.corrupt()) {
    context_.Info("repair: this member is healthy again");
  }
  repair_record_ = std::move(next);
  corruption_confirmed_ = false;
  WriteRepairRecord();
  context_.actor.Post(repair_record_changed_);
}

void DataDirectory::WriteRepairRecord() {
  // A halted node need not write the record, because it finds the corruption again at the next
  // start. But the `suspect` flag, which suspends automatic repair, must be stored: it could no
  // longer be derived once the earlier repairs are a day old.
  if (halted_ && !repair_record_.suspect) return;
  const absl::Status written = repair_record_.Write(env_, Path(kRepairRecordFile));
  if (!written.ok()) context_.Warn(Message(written));
}

void DataDirectory::ConfirmCorruption() {
  corruption_confirmed_ = true;
  // From now on kvd may tell the operator to delete the repair record, but a divergence must not be
  // forgotten. Writing the record also creates a separate `diverged` file, which a record of format
  // 1 doesn't have.
  if (repair_record_.diverged) WriteRepairRecord();
}

void DataDirectory::OnStateCorruption() {
  const StateCorruption::Finding finding = state_corruption_->finding();
  repair::RepairRecord next = repair_record_;
  for (; counted_state_repairs_ < finding.repairs; ++counted_state_repairs_)
    next.CountRepair(config_.now());
  next.state_corruption = {finding.text, finding.type};
  next.diverged = finding.kind == StateCorruption::Kind::kDiverged;
  UpdateRepairRecord(std::move(next));
}

void DataDirectory::OnLogCorruption(const absl::Status& corruption) {
  repair::RepairRecord next = repair_record_;
  const DiskErrorReport finding = DiskErrorReport::Of(corruption);
  if (finding.IsMoreSevereThan(next.log_corruption)) next.log_corruption = finding;
  UpdateRepairRecord(std::move(next));
}

void DataDirectory::WithdrawLogCorruption(bool repaired) {
  repair::RepairRecord next = repair_record_;
  next.log_corruption = {};
  if (repaired) next.CountRepair(config_.now());
  UpdateRepairRecord(std::move(next));
}

void DataDirectory::ForgetCorruption() {
  state_corruption_->OnReplaced();
  counted_state_repairs_ = state_corruption_->finding().repairs;
  repair::RepairRecord next{.last_repair = repair_record_.last_repair,
                            .previous_repair = repair_record_.previous_repair};
  if (log_corrupt() && !identity_.record)
    next.CountRepair(config_.now());  // Rejoining as a new member counts as a repair.
  UpdateRepairRecord(std::move(next));
}

bool DataDirectory::CheckSmallFiles() {
  // Report a corrupt STATE file only if two consecutive checks agree, because a snapshot may be
  // replacing the state.
  const auto check_state = [this] { return StateDirectory::CheckStateFile(env_, Path("member")); };
  if (const absl::Status state = check_state(); absl::IsDataLoss(state) && state == check_state()) {
    state_corruption_->Report(StateCorruption::Kind::kFiles, DiskErrorReport::Of(state));
  }
  const auto identity = cluster::ReadIdentity(env_, Path("identity"));
  absl::Status status = identity.status();
  if (status.ok() && !*identity) status = absl::DataLossError(Path("identity") + " is missing");
  status.Update(LogWatermark::ReadOwner(env_, Path(kWatermarkFile)).status());
  if (absl::IsDataLoss(status)) OnLogCorruption(status);
  return status.ok();
}

void DataDirectory::RemoveCorruptFilesIfLowOnSpace() {
  const std::string path = Path(kCorruptFiles);
  if (!storage_.measure_disk || !FileExists(env_, path).value_or(false)) return;
  const std::optional<DiskSpace> disk = storage_.measure_disk();
  const bool low_on_space = disk && disk->free <= 2 * disk->used;
  if (!low_on_space) return;
  if (!RemoveDirectory(env_, path).ok()) return;
  context_.Info(fmt::format("repair: deleted {} because the disk is low on space", path));
}

// Retiring the member.

void DataDirectory::RetireAsRemoved() {
  COVER("node.ends_as_removed");
  RetireAs(cluster::State::kRemoved,
           fmt::format("this member was removed from its cluster: member={:x} cluster={:x}; it "
                       "cannot restart {}{}",
                       identity_.member_id, identity_.cluster_id,
                       config_.discovery ? "under this ID from " : "from ", storage_.data_dir));
}

void DataDirectory::RetireAsStale(std::string_view evidence) {
  COVER("node.ends_as_stale");
  RetireAs(cluster::State::kStale,
           fmt::format("the data directory is missing acknowledged writes: {}; {}", evidence,
                       StaleNextStep(identity_, config_, storage_)));
}

void DataDirectory::RetireAsCorrupt() {
  if (identity_.state != cluster::State::kMember) return;
  COVER("repair.running_member_gives_up_its_id");
  std::string message = fmt::format("disk corruption: member {:x} must not vote again; restarting",
                                    identity_.member_id);
  RecordRetirement(cluster::State::kStale, message);
  context_.process.Restart(message);
}

void DataDirectory::SetSupersededBy(uint64_t by) {
  if (identity_.superseded_by == by) return;
  identity_.superseded_by = by;
  if (const absl::Status written = Write(identity_); !written.ok()) context_.Fail(written);
}

std::string DataDirectory::GiveUpForSuccessor() {
  std::string message = fmt::format(
      "cluster {:x} was replaced by cluster {:x}, so this member is stopping; {}",
      identity_.cluster_id, identity_.superseded_by, StaleNextStep(identity_, config_, storage_));
  RecordRetirement(cluster::State::kStale, message);
  return message;
}

void DataDirectory::RetireAs(cluster::State state, std::string message) {
  if (!context_.active() || identity_.state != cluster::State::kMember) return;
  const bool recorded = RecordRetirement(state, message);
  if (recorded && state == cluster::State::kRemoved) return context_.process.Removed(message);
  context_.process.Fatal(message);
}

// Stores `state` in the identity. If that fails, appends the error to `message` and returns false.
bool DataDirectory::RecordRetirement(cluster::State state, std::string& message) {
  identity_ = identity_.Retired(state);
  identity_.next_uuid = NewUuid();
  if (state == cluster::State::kRemoved && env_->FileExists(Path("identity")).IsNotFound())
    return true;  // `kubeadm reset` has emptied the directory.
  const absl::Status written = Write(identity_);
  if (!written.ok()) message += fmt::format(" (cannot record this on disk: {})", Message(written));
  return written.ok();
}

// Crash-safe: the BLANK identity is written last, so the next start repeats an interrupted call.
absl::Status DataDirectory::ResetToEmpty() {
  const std::string member = Path("member");
  ASSIGN_OR_RETURN(const bool exists, FileExists(env_, member));
  // With a corrupt log, the identity may be STALE only in memory (see Load), so store it first.
  if (log_corrupt()) RETURN_IF_ERROR(Write(identity_));
  if (exists) {
    // Delete the data that was moved aside earlier, so that only one old copy remains.
    ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env_, storage_.data_dir));
    for (const std::string& name : names) {
      if (name.starts_with(kRemovedPrefix) || (name == kCorruptFiles && log_corrupt()))
        RETURN_IF_ERROR(RemoveDirectory(env_, Path(name)));
    }
    const std::string aside = AsidePath();
    RETURN_IF_ERROR(FromRocks(env_->RenameFile(member, aside),
                              fmt::format("cannot rename {} to {}", member, aside)));
  }
  RETURN_IF_ERROR(SyncDirectory(env_, storage_.data_dir));
  unreadable_ = false;
  cluster::Identity blank;
  blank.node_uuid = identity_.next_uuid.empty() ? NewUuid() : identity_.next_uuid;
  blank.boot_epoch = 1;
  blank.replaced_urls = identity_.replaced_urls;
  return Write(std::move(blank));
}

void DataDirectory::RemoveOldCopies() {
  if (copies_removed_) return;
  copies_removed_ = true;
  const absl::StatusOr<std::vector<std::string>> names = ListDirectory(env_, storage_.data_dir);
  if (!names.ok()) return;
  for (const std::string& name : *names) {
    if (!name.starts_with(kRemovedPrefix)) continue;
    // Capture the context instead of `this`, because the task may outlive this object.
    context_.work->Post([context = &context_, path = Path(name)] {
      const absl::Status removed = RemoveDirectory(context->env, path);
      context->Info(fmt::format("deleted the former member's data: path={}{}", path,
                                removed.ok() ? "" : fmt::format(" failed={}", Message(removed))));
    });
  }
}

}  // namespace kv
