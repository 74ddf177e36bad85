#include "server/kv/kv_state_machine.h"

#include <algorithm>
#include <atomic>
#include <optional>
#include <string_view>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "base/check.h"
#include "base/coverage.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/internal/parse.h"
#include "server/kv/command_table.h"
#include "server/kv/errors.h"
#include "server/kv/quota_commands.h"
#include "server/kv/ttl_leases.h"
#include "server/kv/txn.h"
#include "server/kv/upcoming_keys.h"
#include "server/kv/write_result.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// A large transaction (see NeedsNewBatch) may join a batch whose cost is at most this, because such
// a batch has too few changes to slow it down.
constexpr uint64_t kSmallBatchCost = uint64_t{64} << 10;

// Adds a value to the digest. The digest covers every applied entry and the revision after it, so
// members that applied the same entries with the same results have equal digests.
uint64_t MixIntoDigest(uint64_t digest, uint64_t value) {
  uint64_t mixed = (digest ^ value) + 0x9e3779b97f4a7c15;
  mixed = (mixed ^ (mixed >> 30)) * 0xbf58476d1ce4e5b9;
  mixed = (mixed ^ (mixed >> 27)) * 0x94d049bb133111eb;
  return mixed ^ (mixed >> 31);
}

uint64_t AddEntryToDigest(uint64_t digest, const Entry& entry, const Batch& batch) {
  digest = MixIntoDigest(digest, entry.index);
  digest = MixIntoDigest(digest, entry.term);
  digest = MixIntoDigest(digest, entry.checksum);
  digest = MixIntoDigest(digest, static_cast<uint64_t>(batch.revision()));
  return MixIntoDigest(digest, static_cast<uint64_t>(batch.compacted()));
}

StateDirectory DirectoryOf(const KvStateMachineOptions& options) {
  const auto on_corruption = [corruption = options.corruption](const absl::Status& error) {
    ReportCorruption(corruption.get(), StateCorruption::Kind::kFiles, error);
  };
  const auto on_error = [corruption = options.corruption,
                         fatal = options.on_background_error](const absl::Status& error) {
    if (!ReportCorruption(corruption.get(), StateCorruption::Kind::kStalled, error) && fatal) {
      fatal(error);
    }
  };
  return StateDirectory(options.env, options.data_dir,
                        {.write_ahead_log = false,
                         .memtable_bytes = options.memtable_bytes,
                         .block_cache_bytes = options.block_cache_bytes,
                         .read_only = options.read_only,
                         .on_background_error = on_error,
                         .on_corruption = on_corruption},
                        options.open_database);
}

absl::StatusOr<std::shared_ptr<Mvcc>> OpenMvcc(const KvStateMachineOptions& options,
                                               std::shared_ptr<Database> database) {
  return Mvcc::Open(std::move(database), {.cache_bytes = options.record_cache_bytes,
                                          .cache_hash = options.record_cache_hash,
                                          .read_ahead = options.read_ahead});
}

std::string EncodeVersion(uint32_t version) {
  std::string encoded;
  PutU32(encoded, version);
  return encoded;
}

absl::Status CreateMvcc(Database& database, Position at, const raft::Members& members) {
  return Mvcc::Create(database, at,
                      {{std::string(kMembersRow), raft::Encode(members)},
                       {std::string(kClusterVersionRow), EncodeVersion(kInitialClusterVersion)}});
}

absl::Status CheckNoStateExists(const KvStateMachineOptions& options) {
  ASSIGN_OR_RETURN(const auto version,
                   StateDirectory::ReadClusterVersion(options.env, options.data_dir));
  if (!version) return absl::OkStatus();
  return AlreadyExists("{} already contains a member's data; use an empty data directory",
                       options.data_dir);
}

// Returns an error if the command is malformed or needs a version above `cluster_version`. The
// cluster version comes from the log, so all members reject the same commands.
absl::Status CheckFormat(const CommandView* command, uint32_t cluster_version) {
  if (command == nullptr) {
    return InvalidArgument("malformed command: it cannot be decoded; nothing was changed");
  }
  if (command->min_version > cluster_version) {
    return WithReason(ErrorDetails::REASON_CLUSTER_VERSION_TOO_LOW,
                      InvalidArgument("malformed command: it needs cluster version {}, but the "
                                      "cluster is at version {}; nothing "
                                      "was changed",
                                      command->min_version, cluster_version));
  }
  return absl::OkStatus();
}

// Whether the command is a transaction that may have many ranges. Each range has to scan the keys
// that the batch has changed so far, so such a transaction should start a new batch.
bool NeedsNewBatch(const CommandView& command) {
  constexpr size_t kFieldsMax = 128;
  return command.kind == kvd::internal::TXN &&
         HasMoreFields(command.body, *etcdserverpb::TxnRequest::descriptor(), kFieldsMax);
}

// Returns the entries at the start of `run` whose keys are worth reading ahead. Parsing a large
// transaction is expensive, so that waits until it is the first entry.
std::span<const Committed> EntriesToReadAhead(std::span<const Committed> run) {
  constexpr size_t kEntriesMax = 1024;
  const auto is_large = [](const Entry& entry) {
    return entry.kind == EntryKind::kCommand &&
           NeedsNewBatch(ReadCommand(entry.data).value_or(CommandView()));
  };
  size_t count = std::min<size_t>(run.size(), 1);
  while (count < std::min(run.size(), kEntriesMax) && !is_large(*run[count].entry)) ++count;
  return run.first(count);
}

// Lists the keys of the entries in `run` that have no reply yet. The result refers to both
// arguments, which keeps it small enough to need no allocation.
ReadAhead::Upcoming KeysStillToApply(const std::span<const Committed>& run,
                                     const std::vector<Reply>& replies) {
  return [&run, &replies](ReadAhead& upcoming) {
    AddUpcomingKeys(EntriesToReadAhead(run.subspan(replies.size())), upcoming);
  };
}

// Returns the batch's revisions, with their events if `listener` is non-null and wants them.
AppliedRevisions RevisionsFor(ApplyListener* listener, Revision before, const Batch& batch) {
  AppliedRevisions revisions{.before = before, .after = batch.revision(), .events = {}};
  // The events of a large deletion take too much memory, so the listener reads the history instead.
  if (listener != nullptr && revisions.after > revisions.before && listener->WantsEvents() &&
      std::cmp_less_equal(batch.changes(), kCommandKeysMax)) {
    absl::StatusOr<std::vector<RevisionEvents>> events = batch.Events();
    revisions.complete = events.ok();  // If false, the listener reads the history instead.
    if (events.ok()) revisions.events = *std::move(events);
  }
  return revisions;
}

void CheckFollows(const Entry& entry, Position applied) {
  KV_CHECK(entry.index == applied.index + 1 && entry.term >= applied.term,
           fmt::format("entry {} of term {} does not follow {} of term {}", entry.index, entry.term,
                       applied.index, applied.term));
}

Reply ExecuteCompaction(Batch& batch, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::CompactionRequest>(command));
  if (request.revision() <= batch.compacted()) return CompactedError();
  if (request.revision() > batch.revision()) return FutureRevisionError();
  batch.SetCompacted(request.revision());
  return ReplyWithRevision(batch.revision(), etcdserverpb::CompactionResponse());
}

Reply ExecuteTxn(Batch& batch, const CommandView& command, const Committed& committed,
                 uint32_t cluster_version, std::vector<LeaseChange>& lease_changes) {
  ASSIGN_OR_RETURN(etcdserverpb::TxnRequest* const txn, TxnBodyOf(command));
  etcdserverpb::TxnRequest& request = *txn;
  const Index index = committed.entry->index;
  if (HasTtlPuts(command)) {
    RETURN_IF_ERROR(ResolveTtls(batch, index, cluster_version, request, lease_changes));
  } else if (!command.ttls.empty()) {
    RETURN_IF_ERROR(ResolveTtlList(batch, index, command.ttls, request, lease_changes));
  }
  int64_t sum = 0;
  if (command.increment) {
    ASSIGN_OR_RETURN(sum, ResolveIncrement(batch, request));
  }
  Reply reply = DoTxn(batch, request, LimitsOf(command), command.over_rate, committed.wants_reply);
  const bool wants_result = command.increment || command.identity.session != 0;
  if (!wants_result || !committed.wants_reply || !reply.status.ok()) return reply;
  etcdserverpb::TxnResponse response;
  KV_CHECK(response.ParseFromString(reply.body));
  kvd::internal::WriteResult result = ResultOfTxn(request.compare(), response);
  if (command.increment && response.succeeded()) result.set_number(sum);
  return Reply(result.SerializeAsString());
}

Reply ExecuteOnStore(Batch& batch, const CommandView& command, const Committed& committed,
                     uint32_t cluster_version, std::vector<LeaseChange>& lease_changes) {
  const bool wants_reply = committed.wants_reply;
  switch (command.kind) {
    case kvd::internal::PUT: {
      ASSIGN_OR_RETURN(const PutView* put, PutBodyOf(command));
      return DoPut(batch, *put, wants_reply);
    }
    case kvd::internal::DELETE_RANGE: {
      ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::DeleteRangeRequest>(command));
      return DoDeleteRange(batch, request, LimitsOf(command), wants_reply);
    }
    case kvd::internal::TXN:
      return ExecuteTxn(batch, command, committed, cluster_version, lease_changes);
    case kvd::internal::COMPACT:
      return ExecuteCompaction(batch, command);
    default:
      return UnknownKindError(command.kind);
  }
}

bool RevokesPermissions(const std::shared_ptr<const Users>& before,
                        const std::shared_ptr<const Users>& after) {
  return after != before && !OnlyAddsPermissions(*before, *after);
}

}  // namespace

absl::Status KvStateMachine::Create(const KvStateMachineOptions& options, Position at,
                                    const raft::Members& members) {
  StateDirectory directory = DirectoryOf(options);
  RETURN_IF_ERROR(CheckNoStateExists(options));
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, directory.Create());
  RETURN_IF_ERROR(CreateMvcc(*database, at, members));
  database.reset();
  return directory.Switch(kInitialClusterVersion);
}

absl::Status KvStateMachine::CreateFromSnapshot(const KvStateMachineOptions& options, Position at,
                                                const raft::Members& members,
                                                const Snapshot& snapshot, const Origin& origin) {
  StateDirectory directory = DirectoryOf(options);
  RETURN_IF_ERROR(CheckNoStateExists(options));
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, directory.Link(snapshot));
  ASSIGN_OR_RETURN(const auto earlier_ancestors, database->View()->Get(MetadataKey(kAncestorsRow)));
  const std::string ancestors =
      origin.ancestors.empty() ? "" : earlier_ancestors.value_or("") + origin.ancestors;
  ASSIGN_OR_RETURN(const AppliedState source, ReadAppliedState(*database->View()));
  ASSIGN_OR_RETURN(const auto source_record, database->View()->Get(MetadataKey(kRestoreRecordRow)));
  RestoreRecord record = origin.record;
  record.last_write_ms = source.time_ms;
  record.Inherit(source_record.value_or(""));
  RETURN_IF_ERROR(Mvcc::ConvertForNewCluster(
      *database, {.applied = at,
                  .bump = origin.revision_bump,
                  .mark_compacted = origin.mark_compacted,
                  .metadata = {{std::string(kMembersRow), raft::Encode(members)},
                               {std::string(kSourcesRow), ""},
                               {std::string(kMismatchRow), ""},
                               {std::string(kAncestorsRow), ancestors},
                               {std::string(kRestoreRecordRow), record.Encode()}}}));
  ASSIGN_OR_RETURN(const std::shared_ptr<Mvcc> map, OpenMvcc(options, database));
  ASSIGN_OR_RETURN(const StateMetadata metadata,
                   StateMetadata::Read(map->Latest(), options.max_cluster_version));
  // OpenMvcc wrote to the database. Flush before Switch makes it the current state.
  RETURN_IF_ERROR(map->Flush());
  return directory.Switch(metadata.cluster_version);
}

absl::StatusOr<std::unique_ptr<KvStateMachine>> KvStateMachine::Open(
    KvStateMachineOptions options) {
  KV_CHECK(options.work || options.read_only, "KvStateMachineOptions::work is not set");
  StateDirectory directory = DirectoryOf(options);
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, directory.Open());
  ASSIGN_OR_RETURN(std::shared_ptr<Mvcc> map, OpenMvcc(options, std::move(database)));
  ASSIGN_OR_RETURN(StateMetadata metadata,
                   StateMetadata::Read(map->Latest(), options.max_cluster_version));
  // The version in the STATE file can be too low after OpenSnapshot or a manual edit, so raise it.
  RETURN_IF_ERROR(directory.RaiseClusterVersion(metadata.cluster_version));
  std::unique_ptr<KvStateMachine> machine(new KvStateMachine(
      std::move(options), std::move(directory), std::move(map), std::move(metadata)));
  // A read that fails here only fails this start. In Apply, it would count as corruption.
  if (!machine->options_.read_only) RETURN_IF_ERROR(machine->LoadSessions());
  return machine;
}

absl::StatusOr<std::unique_ptr<KvStateMachine>> KvStateMachine::OpenPlaceholder(
    KvStateMachineOptions options, Position at, const raft::Members& members,
    const absl::Status& why) {
  options.corruption->Report(StateCorruption::Kind::kLost, DiskErrorReport::Of(why));
  StateDirectory directory = DirectoryOf(options);
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, directory.CreatePlaceholder());
  RETURN_IF_ERROR(CreateMvcc(*database, at, members));
  ASSIGN_OR_RETURN(std::shared_ptr<Mvcc> map, OpenMvcc(options, std::move(database)));
  ASSIGN_OR_RETURN(StateMetadata metadata,
                   StateMetadata::Read(map->Latest(), options.max_cluster_version));
  return std::unique_ptr<KvStateMachine>(new KvStateMachine(
      std::move(options), std::move(directory), std::move(map), std::move(metadata)));
}

absl::StatusOr<std::unique_ptr<KvStateMachine>> KvStateMachine::OpenSnapshot(
    KvStateMachineOptions options, const Snapshot& snapshot) {
  StateDirectory directory = DirectoryOf(options);
  RETURN_IF_ERROR(directory.Link(snapshot).status());
  RETURN_IF_ERROR(directory.Switch(kInitialClusterVersion));
  RETURN_IF_ERROR(RemoveDirectory(options.env, snapshot.path));
  return Open(std::move(options));
}

KvStateMachine::KvStateMachine(KvStateMachineOptions options, StateDirectory directory,
                               std::shared_ptr<Mvcc> map, StateMetadata metadata)
    : options_(std::move(options)),
      directory_(std::move(directory)),
      pending_(metadata),
      store_(std::move(map), std::move(metadata), options_.corruption),
      backend_(options_, store_) {}

bool KvStateMachine::Require(const absl::Status& status) {
  if (status.ok()) return true;
  if (!ReportCorruption(options_.corruption.get(), StateCorruption::Kind::kStalled, status)) {
    RequireDisk(status);
  }
  COVER("repair.machine_stalls");
  return false;
}

absl::Status KvStateMachine::ClassifyError(const std::shared_ptr<Mvcc>& used,
                                           absl::Status status) const {
  if (status.ok()) return status;
  // An error from a database that a snapshot has since replaced is not reported as corruption of
  // the current one.
  const bool is_data_loss =
      used != mvcc() ||
      ReportCorruption(options_.corruption.get(), StateCorruption::Kind::kStalled, status);
  if (!is_data_loss) return status;
  return DiskError(absl::DataLossError(status.message()), TypeOfDiskError(status));
}

absl::Status KvStateMachine::DryRun(std::string_view bytes) {
  const std::optional<CommandView> command = ReadCommand(bytes);
  const std::optional<CommandTraits> traits = command ? TraitsOf(command->kind) : std::nullopt;
  if (!traits || traits->reads != CommandTraits::Reads::kKeys) return absl::OkStatus();
  const std::shared_ptr<Mvcc> map = mvcc();
  Batch batch(*map);
  const Position at = batch.applied_state().applied;
  std::vector<LeaseChange> unused;
  Execute(batch, *command,
          {.entry = MakeEntry(at.index + 1, at.term, EntryKind::kCommand, ""), .wants_reply = true},
          unused);
  return batch.status();
}

absl::Status KvStateMachine::LoadSessions() {
  ASSIGN_OR_RETURN(SessionTable loaded,
                   SessionTable::Load(mvcc()->Latest(), options_.session_limits));
  sessions_ = std::make_unique<SessionTable>(std::move(loaded));
  return absl::OkStatus();
}

void KvStateMachine::RollBackPending(std::shared_ptr<const Users> users,
                                     std::shared_ptr<const TokenExpiries> token_expiries) {
  sessions_.reset();
  pending_ = store_.metadata();
  pending_.users = std::move(users);
  pending_.token_expiries = std::move(token_expiries);
}

std::vector<Reply> KvStateMachine::Apply(std::span<const Committed> run) {
  if (health() == raft::Health::kStalled) return {};
  const std::shared_ptr<Mvcc> map = mvcc();
  if (!sessions_ && !Require(LoadSessions())) return {};
  const AppliedState state = map->applied_state();
  Position applied = state.applied;
  uint64_t digest = state.digest;
  std::vector<LeaseChange> lease_changes;
  const std::shared_ptr<const Users> users_before = pending_.users;
  const std::shared_ptr<const TokenExpiries> tokens_before = pending_.token_expiries;
  const uint32_t version_before = pending_.cluster_version;
  std::vector<Reply> replies;
  replies.reserve(run.size());
  std::vector<AppliedEntry> recorded;

  // Clear applying() only after the commit, so that a slow commit is blamed on the batch's last
  // entry. That entry is the likely cause, because an expensive entry ends its batch.
  const absl::Cleanup clear_applying = [this] {
    store_.applying_.store(0, std::memory_order_relaxed);
  };
  ReadAhead ahead(*map, KeysStillToApply(run, replies));
  Batch batch(*map, &ahead);
  UpcomingCommands commands(*map, run);
  // Limit the batch by cost, not by the number or size of commands, because a short command can
  // rewrite a large value.
  for (size_t i = 0; i < run.size() && batch.cost() < options_.batch_cost_max; ++i) {
    const CommandView* const command = commands.Next();
    const Entry& entry = *run[i].entry;
    if (batch.cost() > kSmallBatchCost && command != nullptr && NeedsNewBatch(*command)) break;
    CheckFollows(entry, applied);
    store_.applying_.store(entry.index, std::memory_order_relaxed);
    Reply reply = ApplyEntry(batch, run[i], command, lease_changes);
    if (!batch.status().ok()) {
      // Entry i failed. Discard the batch and reapply entries [0, i), which did succeed.
      RollBackPending(users_before, tokens_before);
      if (i > 0) return Apply(run.first(i));
      Require(batch.status());
      return {};
    }
    replies.push_back(run[i].wants_reply ? std::move(reply) : Reply{});
    batch.AddCost(replies.back().body.size());
    applied = entry.position();
    digest = AddEntryToDigest(digest, entry, batch);
    if (pending_.lineage.Advance(entry, digest, entry.data.starts_with(LandmarkCommand()))) {
      batch.SetMetadata(kLineageRow, pending_.lineage.Encode());
    }
    if (store_.record_) {
      recorded.push_back({&entry, batch.revision(), digest, batch.applied_state().time_ms});
    }
  }
  if (store_.record_) store_.record_(state, recorded);
  const bool changes_metadata = batch.changes_metadata();
  const bool compacts = batch.compacted() != state.compacted;
  AppliedRevisions revisions = RevisionsFor(store_.apply_listener().get(), state.revision, batch);
  backend_.CountChanges(batch.changes());
  if (!Require(map->Commit(std::move(batch), applied, digest))) {
    sessions_.reset();
    return {};
  }
  // Flush if a permission was revoked. Otherwise a crash could undo the revocation, and
  // serializable reads would use the old permission until the log is replayed.
  const bool revokes_permissions = RevokesPermissions(users_before, pending_.users);
  // Also flush a new cluster version, because the next release may not support the old one.
  if (revokes_permissions || pending_.cluster_version != version_before) Require(map->Flush());
  if (changes_metadata) store_.PublishMetadata(pending_);
  if (applied.index == check_index_) backend_.KeepCheckedState();
  if (compacts) backend_.StartCompaction();
  if (revisions.after > revisions.before) NotifyListener(std::move(revisions));
  if (!lease_changes.empty() && options_.on_leases) options_.on_leases(std::move(lease_changes));
  return replies;
}

Reply KvStateMachine::ApplyEntry(Batch& batch, const Committed& committed,
                                 const CommandView* command,
                                 std::vector<LeaseChange>& lease_changes) {
  const Entry& entry = *committed.entry;
  if (entry.kind == EntryKind::kCommand) {
    if (command != nullptr) batch.SetTime(command->time_ms);
    const absl::Status well_formed = CheckFormat(command, pending_.cluster_version);
    Reply reply = well_formed;
    if (well_formed.ok()) {
      reply = command->identity.session == 0
                  ? Execute(batch, *command, committed, lease_changes)
                  : ExecuteOnce(batch, *command, committed, lease_changes);
    }
    batch.Finish();
    return reply;
  }
  if (entry.kind == EntryKind::kMembers) {
    std::optional<raft::Members> members = raft::DecodeMembers(entry.data);
    KV_CHECK(members, fmt::format("entry {} has a malformed configuration", entry.index));
    batch.SetMetadata(kMembersRow, entry.data);
    pending_.members = *std::move(members);
  } else {
    KV_CHECK(entry.kind == EntryKind::kEmpty,
             fmt::format("entry {} has an unknown kind", entry.index));
  }
  return {};
}

void KvStateMachine::NotifyListener(AppliedRevisions applied) {
  const std::shared_ptr<ApplyListener> listener = store_.apply_listener();
  if (listener != nullptr && listener->WantsEvents()) listener->OnApplied(std::move(applied));
}

Reply KvStateMachine::ExecuteOnce(Batch& batch, const CommandView& command,
                                  const Committed& committed,
                                  std::vector<LeaseChange>& lease_changes) {
  const std::string_view user = command.user.value_or("");
  // Invalid credentials turn only this attempt away, and must not reveal the session's result.
  if (pending_.users->enabled) {
    RETURN_IF_ERROR(
        Permissions(pending_.users, {std::string(user), command.auth_revision}).CheckUser());
  }
  // Every member needs the reply, because the session remembers it.
  return sessions_->RunOnce(
      batch, command.identity, committed.entry->index, SessionOwnerOf(user, *pending_.users), [&] {
        return Execute(batch, command, {.entry = committed.entry, .wants_reply = true},
                       lease_changes);
      });
}

Reply KvStateMachine::Execute(Batch& batch, const CommandView& command, const Committed& committed,
                              std::vector<LeaseChange>& lease_changes) {
  using enum CommandTraits::Part;
  const std::optional<CommandTraits> traits = TraitsOf(command.kind);
  if (!traits) return UnknownKindError(command.kind);
  RETURN_IF_ERROR(Authorize(batch, command));
  RETURN_IF_ERROR(CheckAlarms(*pending_.maintenance, command));
  switch (traits->part) {
    case kStore:
      return ExecuteOnStore(batch, command, committed, pending_.cluster_version, lease_changes);
    case kLeases:
      return DoLeaseCommand(batch, command, committed.entry->position(), pending_.cluster_version,
                            LeaseOwnerOf(command, *pending_.users, pending_.cluster_version),
                            lease_changes);
    case kSessions:
      if (command.min_version < kSessionVersion) return UnknownKindError(command.kind);
      return sessions_->Open(batch, command, committed.entry->index,
                             SessionOwnerOf(command.user.value_or(""), *pending_.users));
    case kQuotas:
      if (command.min_version < kQuotaVersion) return UnknownKindError(command.kind);
      return DoQuotaCommand(batch, command, committed.entry->index);
    case kUsers:
      return ExecuteUsers(batch, command);
    case kTokens:
      return ExecuteTokens(batch, command);
    case kVersion:
      return ExecuteClusterVersion(batch, command);
    case kCheck:
      return ExecuteStateCheck(batch, command, committed.entry->index);
    case kMaintenance:
      break;
  }
  return ExecuteMaintenance(batch, command);
}

absl::Status KvStateMachine::Authorize(const Batch& batch, const CommandView& command) const {
  if (!command.user || !pending_.users->enabled) return absl::OkStatus();
  const auto find_attached = [&](int64_t lease,
                                 std::string_view from) -> std::optional<std::string> {
    // In such a command, `lease` is a TTL in seconds rather than a lease ID.
    if (HasTtlPuts(command)) return std::nullopt;
    // kvd shares a TTL lease among unrelated keys (ttl_leases.h). Clients can't renew or revoke it,
    // so they need no permission for its other keys.
    if (IsTtlLease(lease) && IsTtlLease(batch.FindLease(lease).value_or(Lease()))) {
      return std::nullopt;
    }
    std::vector<std::string> keys = batch.AttachedKeys(lease, 1, from);
    if (keys.empty()) return std::nullopt;
    return std::move(keys.front());
  };
  const Permissions permissions(pending_.users, {std::string(*command.user), command.auth_revision},
                                find_attached);
  RETURN_IF_ERROR(permissions.Check(command));
  if (pending_.cluster_version < kUserRequiredVersion) return absl::OkStatus();
  return permissions.CheckUser();
}

Reply KvStateMachine::ExecuteUsers(Batch& batch, const CommandView& command) {
  auto users = std::make_shared<Users>(*pending_.users);
  RETURN_IF_ERROR(ChangeUsers(*users, command));
  // Reject a client command that grows the encoded users and roles beyond the limit. kvd's own
  // commands are exempt, because they must not fail.
  const bool grows_past_limit =
      command.user &&
      EncodedBytes(*users) > std::max(kUsersBytesMax, EncodedBytes(*pending_.users));
  if (grows_past_limit) {
    return ResourceExhausted(
        "users and roles would exceed the limit of {} bytes; delete some first", kUsersBytesMax);
  }
  users->has_separate_rows = pending_.cluster_version >= kSeparateUserRowsVersion;
  WriteUsers(batch, *pending_.users, *users);
  sessions_->DropOrphans(batch, *pending_.users, *users);
  store_.PublishUsers(users);
  pending_.users = std::move(users);
  // Any response type will do, because all responses to these commands have only a header.
  return ReplyWithRevision(batch.revision(), etcdserverpb::AuthEnableResponse());
}

Reply KvStateMachine::ExecuteTokens(Batch& batch, const CommandView& command) {
  auto expiries = std::make_shared<TokenExpiries>(*pending_.token_expiries);
  RETURN_IF_ERROR(ExtendTokens(*expiries, command));
  std::string row = Encode(*expiries);
  batch.AddCost(row.size());
  batch.SetMetadata(kTokensRow, std::move(row));
  store_.PublishTokenExpiries(expiries);
  // Assign after publishing, so that the old map is freed outside the store's mutex.
  pending_.token_expiries = std::move(expiries);
  return {};
}

absl::Status KvStateMachine::CheckCommand(std::string_view bytes) const {
  const std::optional<CommandView> command = ReadCommand(bytes);
  // Check against this build's version, because the sender's cluster version may be ahead.
  RETURN_IF_ERROR(CheckFormat(command ? &*command : nullptr, options_.max_cluster_version));
  // The leader accepts these two commands only from itself, because it must check them first:
  // raising the cluster version stops members that are too old, and DECLARE_USERS requires a quorum
  // to have the same users file.
  const bool leader_only = command->kind == kvd::internal::CLUSTER_VERSION ||
                           command->kind == kvd::internal::DECLARE_USERS;
  const std::optional<CommandTraits> traits = TraitsOf(command->kind);
  if (!traits || leader_only) return UnknownKindError(command->kind);
  // Limit the field count. A command that is slow to parse would stall every member, and would do
  // so again whenever the log is replayed.
  if (HasMoreFields(command->body, *traits->body(), options_.command_fields_max)) {
    return InvalidArgument(
        "malformed command: the body is corrupt or has more than {} fields (see --max-txn-ops); "
        "nothing was changed",
        options_.command_fields_max);
  }
  return absl::OkStatus();
}

Reply KvStateMachine::ExecuteStateCheck(Batch& batch, const CommandView& command, Index index) {
  if (command.min_version < kFullHashVersion) return UnknownKindError(command.kind);
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::StateCheck>(command));
  if (request.mismatch()) batch.SetMetadata(kMismatchRow, EncodeU64(index));
  check_index_ = index;
  // Use up the batch's cost limit so that the batch ends here. Each member can then capture its
  // state at exactly this index.
  batch.AddCost(options_.batch_cost_max);
  return {};
}

// kvd 0.1.0 and 0.2.0 did not record which member's snapshot a state was copied from, so two of
// their states may share one corruption. Giving them all the same source, 0, keeps them from
// outvoting a third member until a state check has confirmed them.
void KvStateMachine::MarkAsPossibleCopy(Batch& batch) {
  const bool is_new = pending_.cluster_version == kInitialClusterVersion && batch.revision() == 1;
  if (is_new) return;
  const auto row = store_.Latest().GetMetadata(kSourcesRow);
  const std::optional<std::string> sources = row.value_or(std::nullopt);
  // A restore or an import leaves an empty list.
  if (sources != "") batch.SetMetadata(kSourcesRow, sources.value_or("") + EncodeU64(0));
}

Reply KvStateMachine::ExecuteClusterVersion(Batch& batch, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::ClusterVersion>(command));
  if (request.version() > pending_.cluster_version) {
    // Update the STATE file before the database, so that a crash never leaves the database newer. A
    // release that is too old then sees the version in STATE and refuses to start.
    RequireDisk(directory_.RaiseClusterVersion(request.version()));
    const absl::Status supported =
        CheckCanApply("the Raft log", request.version(), options_.max_cluster_version);
    KV_CHECK(supported.ok(), Message(supported));
    if (pending_.cluster_version < kFullHashVersion) MarkAsPossibleCopy(batch);
    pending_.cluster_version = request.version();
    batch.SetMetadata(kClusterVersionRow, EncodeVersion(request.version()));
  }
  kvd::internal::ClusterVersion response;
  response.set_version(pending_.cluster_version);
  return Reply(response.SerializeAsString());
}

Reply KvStateMachine::ExecuteMaintenance(Batch& batch, const CommandView& command) {
  auto state = std::make_shared<MaintenanceState>(*pending_.maintenance);
  Reply reply = ChangeMaintenance(*state, command, batch.revision());
  std::string row = state->SerializeAsString();
  if (row != pending_.maintenance->SerializeAsString()) {
    pending_.maintenance = std::move(state);
    batch.SetMetadata(kMaintenanceRow, std::move(row));
  }
  return reply;
}

absl::StatusOr<Position> KvStateMachine::Durable() const {
  const std::shared_ptr<Mvcc> used = mvcc();
  const absl::StatusOr<AppliedState> state = used->DurableState();
  RETURN_IF_ERROR(ClassifyError(used, state.status()));
  return state->applied;
}

absl::Status KvStateMachine::Flush() {
  const std::shared_ptr<Mvcc> used = mvcc();
  return ClassifyError(used, used->Flush());
}

absl::StatusOr<Snapshot> KvStateMachine::CreateSnapshot(const std::string& path) {
  ASSIGN_OR_RETURN(KvBackend::SnapshotCopy copied, backend_.Copy(path));
  return std::move(copied.snapshot);
}

absl::StatusOr<KvBackend::SnapshotCopy> KvStateMachine::CopyWith(std::span<const EntryPtr> entries,
                                                                 const std::string& path) {
  KvStateMachineOptions options = options_;
  options.data_dir = path + ".state";
  options.on_leases = nullptr;
  options.corruption = nullptr;
  RETURN_IF_ERROR(CreateDirectory(options.env, options.data_dir));
  // Copy the state even if it has corrupt large values, because their keys can only be deleted once
  // the cluster has a leader again. With any other corruption, backend_.Checkpoint returns an
  // error.
  const std::string base_path = path + ".base";
  const bool usable = health() == raft::Health::kHealthy || options_.corruption->only_bad_values();
  ASSIGN_OR_RETURN(const View view,
                   usable ? mvcc()->Checkpoint(base_path) : backend_.Checkpoint(base_path));
  ASSIGN_OR_RETURN(const KvBackend::SnapshotCopy base, backend_.AddManifest(view, base_path));
  absl::StatusOr<KvBackend::SnapshotCopy> copied;
  {
    ASSIGN_OR_RETURN(const std::unique_ptr<KvStateMachine> machine,
                     OpenSnapshot(options, base.snapshot));
    for (const EntryPtr& entry : entries) {
      const Committed committed{.entry = entry};
      machine->Apply({&committed, 1});
    }
    copied = machine->backend().Copy(path);
  }
  RETURN_IF_ERROR(copied.status());
  RETURN_IF_ERROR(RemoveDirectory(options.env, options.data_dir));
  return copied;
}

absl::Status KvStateMachine::InstallSnapshot(const Snapshot& snapshot) {
  ASSIGN_OR_RETURN(std::shared_ptr<Database> database, directory_.Place(snapshot));
  ASSIGN_OR_RETURN(std::shared_ptr<Mvcc> next, OpenMvcc(options_, std::move(database)));
  const Position applied = next->applied_state().applied;
  if (applied != snapshot.manifest.position) {
    return DataLoss(
        "the snapshot is corrupt: its manifest specifies entry {} of term {}, but its database is "
        "at entry {} of term {}; take a new snapshot",
        snapshot.manifest.position.index, snapshot.manifest.position.term, applied.index,
        applied.term);
  }
  ASSIGN_OR_RETURN(StateMetadata metadata,
                   StateMetadata::Read(next->Latest(), options_.max_cluster_version));
  // Add the sender to the list of members that this state was copied from.
  ASSIGN_OR_RETURN(const auto sources, next->Latest().GetMetadata(kSourcesRow));
  RETURN_IF_ERROR(
      next->SetLocalMetadata(kSourcesRow, sources.value_or("") + EncodeU64(snapshot.sender)));
  // OpenMvcc wrote to the database. Flush before Switch makes it the current state.
  RETURN_IF_ERROR(next->Flush());
  RETURN_IF_ERROR(directory_.Switch(metadata.cluster_version));
  backend_.SwitchTo(next);
  pending_ = metadata;
  sessions_.reset();
  const Revision revision = next->applied_state().revision;
  // Closing the old database deletes its files, so keep it open until KeepOlderIn has run.
  const std::shared_ptr<Mvcc> replaced = store_.Replace(std::move(next), std::move(metadata));
  if (health() != raft::Health::kHealthy) {
    // The corrupt files are kept only for diagnosis, so it doesn't matter if moving them fails.
    directory_.KeepOlderIn(options_.corrupt_dir).IgnoreError();
    options_.corruption->OnReplaced();
  }
  NotifyListener({.before = 0, .after = revision, .events = {}});
  return absl::OkStatus();
}

}  // namespace kv
