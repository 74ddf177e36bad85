// KvStateMachine is the key-value state machine that the Replica drives: it applies committed log
// entries and installs snapshots. It is the only class that can change the replicated state, so
// only code that runs or restores a member holds one. Other code uses one of its two parts:
//
//   KvStore    reads the applied state
//   KvBackend  maintains the database files: compaction, disk space, snapshots and hashes
//
// Applying is deterministic, and each batch is written atomically with its applied position. A
// batch only becomes durable at the next Flush, so after a crash the member replays the log from
// there.
//
// Only the apply loop may call Apply, DryRun and InstallSnapshot. The rest is thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "server/kv/command.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_state_machine_options.h"
#include "server/kv/kv_store.h"
#include "server/kv/lease_commands.h"
#include "server/kv/sessions.h"
#include "server/kv/state_directory.h"
#include "server/kv/state_metadata.h"
#include "server/raft/members.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/restore_record.h"

namespace kv {

class KvStateMachine final : public StateMachine {
 public:
  // Creates the durable state of a new member. It has no keys, its applied position is `at`, and
  // its membership is `members`. Returns AlreadyExists if data_dir already has a state.
  static absl::Status Create(const KvStateMachineOptions& options, Position at,
                             const raft::Members& members);
  // CreateFromSnapshot is like Create, but restores the data from a verified snapshot.
  struct Origin {
    uint64_t revision_bump = 0;
    bool mark_compacted = false;
    // The clusters that the new cluster replaces, encoded as in KvStore::Ancestors(). They are
    // appended to the snapshot's list, but an empty string clears that list instead.
    std::string ancestors = {};
    // Describes this restore. Earlier restores and `last_write_ms` are taken from the snapshot.
    RestoreRecord record = {};
  };
  static absl::Status CreateFromSnapshot(const KvStateMachineOptions& options, Position at,
                                         const raft::Members& members, const Snapshot& snapshot,
                                         const Origin& origin);
  static absl::StatusOr<std::unique_ptr<KvStateMachine>> Open(KvStateMachineOptions options);
  // Returns an empty state machine that applies nothing, for a member whose database cannot be
  // opened. The member can still use its log and receive a snapshot, but must not serve clients.
  static absl::StatusOr<std::unique_ptr<KvStateMachine>> OpenPlaceholder(
      KvStateMachineOptions options, Position at, const raft::Members& members,
      const absl::Status& why);
  // Moves the snapshot's database into data_dir, which must have no state yet, and opens it.
  static absl::StatusOr<std::unique_ptr<KvStateMachine>> OpenSnapshot(KvStateMachineOptions options,
                                                                      const Snapshot& snapshot);

  // The store and the backend live as long as the state machine.
  KvStore& store() { return store_; }
  const KvStore& store() const { return store_; }
  KvBackend& backend() { return backend_; }
  const KvStateMachineOptions& options() const { return options_; }

  // StateMachine implementation.
  std::vector<Reply> Apply(std::span<const Committed> run) override;
  absl::Status DryRun(std::string_view command) override;
  absl::Status CheckCommand(std::string_view command) const override;
  absl::Status Flush() override;
  absl::StatusOr<Position> Durable() const override;
  absl::StatusOr<Snapshot> CreateSnapshot(const std::string& path) override;
  absl::Status InstallSnapshot(const Snapshot& snapshot) override;
  raft::Health health() const override { return store_.health(); }
  Position applied() const override { return store_.applied(); }
  Index applying() const override { return store_.applying(); }
  uint32_t cluster_version() const override { return store_.cluster_version(); }
  uint64_t data_bytes() const override { return store_.data_bytes(); }
  uint64_t keys() const override { return static_cast<uint64_t>(store_.applied_state().keys); }
  void Prefetch(std::span<const std::string_view> keys) const override { mvcc()->Prefetch(keys); }
  uint64_t unflushed_bytes() const override { return store_.mvcc()->database().UnflushedBytes(); }
  raft::Members members() const override { return store_.members(); }

  // Like KvBackend::Copy, but then applies `entries` to the copy. They must start right after
  // applied(). Tolerates corrupt large values. Uses `path`.base and `path`.state as scratch space.
  absl::StatusOr<KvBackend::SnapshotCopy> CopyWith(std::span<const EntryPtr> entries,
                                                   const std::string& path);

 private:
  KvStateMachine(KvStateMachineOptions options, StateDirectory directory, std::shared_ptr<Mvcc> map,
                 StateMetadata metadata);
  std::shared_ptr<Mvcc> mvcc() const { return store_.mutable_mvcc(); }
  // Returns status.ok(). Corruption stalls the state machine; any other error exits the process.
  bool Require(const absl::Status& status);
  // Returns `status`, converted to DataLoss if the database `used` is corrupt or has been replaced.
  absl::Status ClassifyError(const std::shared_ptr<Mvcc>& used, absl::Status status) const;
  // Rolls back pending_ after a failed batch. Pass the users and token expiries from before the
  // batch, because the store may already have published the batch's changes to them.
  void RollBackPending(std::shared_ptr<const Users> users,
                       std::shared_ptr<const TokenExpiries> token_expiries);
  void NotifyListener(AppliedRevisions applied);
  // `command` is null unless the entry is a well-formed command.
  Reply ApplyEntry(Batch& batch, const Committed& committed, const CommandView* command,
                   std::vector<LeaseChange>& lease_changes);
  Reply Execute(Batch& batch, const CommandView& command, const Committed& committed,
                std::vector<LeaseChange>& lease_changes);
  // Like Execute, for a command with an identity.
  Reply ExecuteOnce(Batch& batch, const CommandView& command, const Committed& committed,
                    std::vector<LeaseChange>& lease_changes);
  absl::Status Authorize(const Batch& batch, const CommandView& command) const;
  absl::Status LoadSessions();
  Reply ExecuteUsers(Batch& batch, const CommandView& command);
  Reply ExecuteTokens(Batch& batch, const CommandView& command);
  Reply ExecuteStateCheck(Batch& batch, const CommandView& command, Index index);
  void MarkAsPossibleCopy(Batch& batch);
  Reply ExecuteClusterVersion(Batch& batch, const CommandView& command);
  Reply ExecuteMaintenance(Batch& batch, const CommandView& command);

  const KvStateMachineOptions options_;

  // Only the apply loop uses these fields.
  StateDirectory directory_;
  Index check_index_ = 0;  // The index of the last STATE_CHECK.
  StateMetadata pending_;  // The store's metadata plus the changes of the current batch.
  // Includes the changes of the current batch. If it is null, Apply loads it from the store.
  std::unique_ptr<SessionTable> sessions_;

  KvStore store_;
  KvBackend backend_;  // Refers to options_ and store_, so it comes last.
};

}  // namespace kv
