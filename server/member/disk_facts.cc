#include "server/member/disk_facts.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_split.h"
#include "base/coverage.h"
#include "base/status.h"
#include "server/member/cluster/fork.h"
#include "server/replica/stored_state.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// Returns the usable part of a corrupt log. The entries are dropped unless the log contains the
// last applied position.
raft::StoredState Salvage(LogStore::Contents log, const KvStateMachine& machine) {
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

// Whether a client ever wrote data. Also checks unapplied entries, which may be acknowledged.
bool WasWrittenTo(const MemberData& data) {
  const std::shared_ptr<const Users> users = data.machine->store().users();
  return data.machine->store().applied_state().revision > AppliedState().revision ||
         data.machine->store().mvcc()->lease_count() > 0 || !users->users.empty() ||
         !users->roles.empty() ||
         std::ranges::any_of(data.stored.entries, [&data](const EntryPtr& entry) {
           return entry->index > data.stored.applied && cluster::MayWriteData(*entry);
         });
}

// Reads the identity file. If it is lost or corrupt, recovers the IDs from the log watermark.
absl::Status InspectIdentity(rocksdb::Env* env, const MemberOptions& member,
                             const StorageOptions& storage, DiskFacts& facts) {
  const std::string path = storage.Path("identity");
  auto read = cluster::ReadIdentity(env, path);
  if (facts.has_member && read.ok() && !*read) read = absl::DataLossError(path + " is missing");
  if (read.ok()) facts.identity = read->value_or(cluster::Identity());
  if (!facts.has_member || !IsCorruption(read.status())) return read.status();
  facts.identity_error = read.status();
  const absl::StatusOr<LogWatermark::Owner> owner =
      LogWatermark::ReadOwner(env, storage.Path(kWatermarkFile));
  if (IsTransientDiskError(owner.status())) return owner.status();
  if (!owner.ok()) {
    return WithTagsOf(
        read.status(),
        FailedPrecondition("{}, and the member ID cannot be recovered from the log; {}",
                           Message(read.status()), kReplaceMemberStep));
  }
  facts.identity = facts.identity.Joined(member.name, owner->cluster_id, owner->member_id);
  facts.identity.initialized = true;
  return absl::OkStatus();
}

absl::Status InspectRestore(rocksdb::Env* env, const StorageOptions& storage, DiskFacts& facts) {
  // With etcd's layout, `data_dir` is a subdirectory of --data-dir that the first start creates.
  // Until then, a backup that kvctl has restored is directly in --data-dir.
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, storage.data_dir));
  const std::string& dir = exists ? storage.data_dir : storage.configured_dir();
  ASSIGN_OR_RETURN(facts.restore_interrupted,
                   FileExists(env, fmt::format("{}/{}", dir, kUnfinishedRestore)));
  ASSIGN_OR_RETURN(const std::optional<PendingRestore> restore, FindRestore(env, dir));
  if (!restore) return absl::OkStatus();
  if (!facts.cluster_version) facts.cluster_version = restore->options.cluster_version;
  if (!facts.identity.initialized) {
    ASSIGN_OR_RETURN(const Snapshot snapshot,
                     VerifySnapshot(env, restore->snapshot, restore->options.checksums));
    ASSIGN_OR_RETURN(const auto source, ReadFile(env, dir + "/restore" + kAutomaticFile));
    facts.restored_from = source.value_or("");
    // The file holds the value of --restore-from, so it is empty if kvd chose the backup itself.
    const bool chosen_automatically = source && source->empty();
    if (chosen_automatically)
      facts.automatic_restore = raft::DecodeMembers(snapshot.manifest.members);
  }
  facts.restore = restore->options;
  return absl::OkStatus();
}

absl::Status InspectSmallFiles(rocksdb::Env* env, const MemberOptions& member,
                               const StorageOptions& storage, const cluster::ForceOptions& force,
                               DiskFacts& facts) {
  if (storage.etcd != nullptr) {
    ASSIGN_OR_RETURN(facts.has_etcd_data, storage.etcd->NeedsConversion(env));
    ASSIGN_OR_RETURN(const bool has_layout, storage.etcd->IsPrepared(env));
    facts.lacks_layout = !has_layout;
  }
  ASSIGN_OR_RETURN(facts.has_member, FileExists(env, storage.Path("member")));
  const auto version = StateDirectory::ReadClusterVersion(env, storage.Path("member"));
  // Ignore corruption here, because opening the state reports it.
  if (!IsCorruption(version.status())) {
    ASSIGN_OR_RETURN(facts.cluster_version, version);
  }
  RETURN_IF_ERROR(InspectIdentity(env, member, storage, facts));
  const std::string aside = fmt::format("{}{:x}", kRemovedPrefix, facts.identity.member_id);
  ASSIGN_OR_RETURN(facts.moved_aside, FileExists(env, storage.Path(aside)));
  ASSIGN_OR_RETURN(facts.repair_record,
                   repair::RepairRecord::Read(env, storage.Path(kRepairRecordFile)));
  const auto rejected_requests =
      ReadRecord(env, storage.Path(kRejectedForceRequestsFile), kRejectedForceRequestsKind);
  // With --force-new-cluster, a transient read error must fail the inspection, so that startup
  // retries. If we went on, the next write would erase the rejected requests in this file.
  if (force.cluster_id != 0 && IsTransientDiskError(rejected_requests.status())) {
    return Annotate(rejected_requests.status(),
                    "{}; if only this file remains unreadable, remove --force-new-cluster",
                    Message(rejected_requests.status()));
  }
  // If the file can't be read, assume that it lists the current --force-new-cluster value as
  // rejected.
  const std::string lines =
      rejected_requests.ok() ? rejected_requests->value_or(Record()).body : force.request;
  facts.rejected_force_requests = absl::StrSplit(lines, '\n', absl::SkipEmpty());
  return absl::OkStatus();
}

}  // namespace

cluster::LogSummary MemberData::Summary() const {
  const Position last = stored.entries.empty() ? stored.base : stored.entries.back()->position();
  cluster::LogSummary summary = cluster::MakeLogSummary(
      stored.hard_state.term, last, std::max(stored.applied, stored.commit), NewestMembers(stored));
  if (const AppliedState state = machine->store().applied_state();
      state.applied.index >= stored.commit) {
    summary.set_revision(state.revision);
    summary.set_time_ms(state.time_ms);
  }
  return summary;
}

absl::Status OpenLog(const cluster::Identity& identity, const DatabaseOptions& log,
                     const KvStateMachineOptions& state, MemberData& data,
                     LogStore::Contents& contents) {
  const std::string path = state.data_dir + "/log";
  ASSIGN_OR_RETURN(std::unique_ptr<Database> database,
                   state.open_database ? state.open_database(path, log)
                                       : OpenRocksDatabase(state.env, path, log));
  data.log = std::make_unique<LogStore>(std::move(database));
  ASSIGN_OR_RETURN(contents, data.log->Load());
  if (!log.create_if_missing && contents.empty())
    return absl::DataLossError("the Raft log in " + path + " has lost all its entries");
  const LogWatermark::Owner owner{.cluster_id = identity.cluster_id,
                                  .member_id = identity.member_id};
  ASSIGN_OR_RETURN(data.watermark,
                   LogWatermark::Open(state.env, path + "/FLOOR", owner, contents, log.read_only));
  return absl::OkStatus();
}

MemberData OpenMemberData(const cluster::Identity& identity, const DatabaseOptions& log,
                          const KvStateMachineOptions& state) {
  MemberData data;
  LogStore::Contents contents;
  data.log_error = OpenLog(identity, log, state, data, contents);
  if (!data.log_error.ok() && !IsCorruption(data.log_error)) return data;
  absl::StatusOr<std::unique_ptr<KvStateMachine>> machine = KvStateMachine::Open(state);
  if (machine.ok() && data.log_error.ok() && (*machine)->applied().index < contents.base.index) {
    machine =
        DataLoss("the state in {} has lost writes: it is at entry {}, but had reached entry {}",
                 state.data_dir, (*machine)->applied().index, contents.base.index);
  }
  data.state_error = machine.status();
  const auto base_members = raft::DecodeMembers(contents.base_members).value_or(raft::Members());
  if (IsCorruption(data.state_error) && data.log_error.ok() && !state.read_only) {
    COVER("repair.state_cannot_be_opened");
    machine = KvStateMachine::OpenPlaceholder(state, contents.base, base_members, data.state_error);
    if (!machine.ok()) data.state_error = machine.status();
  }
  if (!machine.ok()) {
    data.stored.base_members = base_members;
    data.stored.entries = std::move(contents.entries);
    return data;
  }
  // Check that the state belongs to this member's cluster, by looking for the member in its
  // configuration. This works only for initial members: a member that joined later may have stopped
  // while its state still had a configuration from before it was added.
  const MemberId id = identity.member_id;
  const raft::Members members = (*machine)->members();
  if (identity.record && data.state_error.ok() && !members.IsMember(id) && !members.IsRemoved(id)) {
    data.state_error = FailedPrecondition(
        "{} belongs to a cluster without member {:x}, so it came from another disk; restore the "
        "correct directory, or replace the member",
        state.data_dir, id);
    return data;
  }
  data.machine = *std::move(machine);
  auto stored = data.log_error.ok()
                    ? LoadStoredState(id, contents, *data.log, *data.watermark, *data.machine)
                    : data.log_error;
  data.log_error = stored.status();
  if (!stored.ok()) COVER("repair.log_is_damaged_at_start");
  data.stored = stored.ok() ? *std::move(stored) : Salvage(std::move(contents), *data.machine);
  return data;
}

KvStateMachineOptions ReadOnlyState(rocksdb::Env* env, const StorageOptions& storage,
                                    uint32_t max_cluster_version) {
  KvStateMachineOptions options;
  options.env = env;
  options.data_dir = storage.Path("member");
  options.max_cluster_version = max_cluster_version;
  options.memtable_bytes = storage.memtable_bytes;
  options.block_cache_bytes = storage.block_cache_bytes;
  options.record_cache_bytes = storage.record_cache_bytes;
  options.open_database = storage.open_database;
  options.read_only = true;
  return options;
}

uint64_t RevisionJump(const RestoreOptions& restore, const cluster::Identity& identity) {
  const Revision chosen = identity.record ? identity.record->first_revision() : 0;
  return restore.from_clock && chosen > restore.revision
             ? static_cast<uint64_t>(chosen - restore.revision)
             : restore.bump;
}

DiskFacts Inspect(rocksdb::Env* env, const MemberOptions& member, const StorageOptions& storage,
                  const cluster::ForceOptions& force) {
  DiskFacts facts;
  facts.error = InspectSmallFiles(env, member, storage, force, facts);
  if (!facts.error.ok()) return facts;
  facts.restore_error = InspectRestore(env, storage, facts);
  if (!facts.identity.initialized || facts.identity.state == cluster::State::kRemoved) return facts;
  const DatabaseOptions log{
      .create_if_missing = false, .read_only = true, .on_background_error = {}};
  const MemberData data =
      OpenMemberData(facts.identity, log, ReadOnlyState(env, storage, member.max_cluster_version));
  facts.log_error = data.log_error;
  facts.state_error = data.state_error;
  facts.members = NewestMembers(data.stored);
  if (data.machine == nullptr) return facts;
  facts.holds = data.Summary();
  facts.ancestors = cluster::DecodeAncestors(data.machine->store().Ancestors());
  if (const auto restored =
          RestoreRecord::Read(data.machine->store().Latest(), facts.identity.cluster_id))
    facts.sources = restored->sources;
  facts.has_jumped =
      data.machine->store().applied_state().revision > static_cast<Revision>(kRevisionBump);
  facts.was_written = WasWrittenTo(data);
  return facts;
}

}  // namespace kv
