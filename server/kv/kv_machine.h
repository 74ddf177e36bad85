// The key-value state machine: applies log entries to the keys and answers reads.
//
// Only the apply loop calls Apply and Adopt. Everything else may be called from any thread. Each
// read is consistent at one revision and never waits for a disk write. Replies and responses are
// etcdserverpb messages whose header contains only the revision; server/services adds the rest.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "server/kv/apply_listener.h"
#include "server/kv/command.h"
#include "server/kv/lease_commands.h"
#include "server/kv/machine_version.h"
#include "server/kv/maintenance.h"
#include "server/kv/permissions.h"
#include "server/kv/range.h"
#include "server/kv/state_damage.h"
#include "server/kv/state_directory.h"
#include "server/raft/members.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/lineage.h"
#include "storage/mvcc/mvcc.h"

namespace etcdserverpb {
class HashKVResponse;
class RangeRequest;
class RangeResponse;
class TxnRequest;
class TxnResponse;
}  // namespace etcdserverpb

namespace kv {

// A log entry, and the state after it.
struct AppliedEntry {
  const Entry* entry = nullptr;
  Revision revision = 0;
  uint64_t digest = 0;
  int64_t time_ms = 0;
};

// A command that changes nothing, but is always a landmark of the Lineage.
const std::string& LandmarkCommand();

struct KvMachineOptions {
  rocksdb::Env* env = nullptr;
  std::string data_dir;                        // Must exist. Contains STATE and state-000001, …
  uint32_t machine_version = kMachineVersion;  // The member stops if the cluster needs a newer one.
  size_t memtable_bytes = size_t{28} << 20;
  size_t block_cache_bytes = size_t{40} << 20;
  size_t record_cache_bytes = size_t{52} << 20;
  // Apply ends its batch after the command that brings Batch::cost() to this.
  uint64_t batch_cost_max = uint64_t{8} << 20;
  // CheckCommand refuses a command with more protobuf fields (proto/internal/parse.h).
  size_t command_fields_max = SIZE_MAX;
  KeyedHash record_cache_hash = KeyedHash();  // With a random secret.
  // Runs a task on a thread that may wait for the disk. Tasks may run in any order, and also after
  // the machine is destroyed; then they do nothing.
  std::function<void(absl::AnyInvocable<void() &&>)> work;
  // The same after a delay. Empty: compactions never rest.
  std::function<void(absl::Duration, absl::AnyInvocable<void() &&>)> work_after = nullptr;
  // Called from any thread when writing the state failed. The owner must end the process.
  std::function<void(const absl::Status&)> on_background_error;
  OpenDatabase open_database;  // Empty: RocksDB.
  // Called on the apply loop with the changes of leases, after they are readable. May be empty.
  std::function<void(std::vector<LeaseChange>)> on_leases;
  // Receives all findings of damage. If it is null, damage that blocks an entry ends the process.
  std::shared_ptr<StateDamage> damage = nullptr;
  std::string damaged_dir = {};  // With `damage`: where Adopt leaves the files of a damaged state.
};

class KvMachine : public StateMachine {
 public:
  // Creates the durable state of a new member: position `at`, `members` and no keys. Fails if there
  // is a state.
  static absl::Status Create(const KvMachineOptions& options, Position at,
                             const raft::Members& members);
  // The same with the keys and leases of a verified snapshot, which stays unchanged.
  struct Origin {
    uint64_t revision_bump = 0;
    bool mark_compacted = false;
    // These bytes are appended to the snapshot's Ancestors(). If they are empty, those are deleted.
    std::string ancestors = {};
  };
  static absl::Status CreateFromSnapshot(const KvMachineOptions& options, Position at,
                                         const raft::Members& members, const Snapshot& snapshot,
                                         const Origin& origin);
  static absl::StatusOr<std::unique_ptr<KvMachine>> Open(KvMachineOptions options);
  // Returns a stalled machine without keys or users, in place of a state that cannot be opened. So
  // the member can use its log, and receive a snapshot. The machine must not serve clients.
  static absl::StatusOr<std::unique_ptr<KvMachine>> OpenPlaceholder(KvMachineOptions options,
                                                                    Position at,
                                                                    const raft::Members& members,
                                                                    std::string_view why);
  // Opens the state of a snapshot as it is, in a data_dir without a state. Removes the snapshot.
  static absl::StatusOr<std::unique_ptr<KvMachine>> OpenSnapshot(KvMachineOptions options,
                                                                 const Snapshot& snapshot);
  // Callers that wait for a compaction get Unavailable.
  ~KvMachine() override;

  std::vector<Reply> Apply(std::span<const Committed> run) override;
  raft::Health health() const override;
  absl::Status DryRun(std::string_view command) override;
  // False: the state is a placeholder or has diverged, so it must not answer clients.
  bool IsTrusted() const { return damage() < StateDamage::Kind::kLost; }
  std::shared_ptr<const Database> database() const;  // For checks of its files.
  absl::Status CheckCommand(std::string_view command) const override;
  Position applied() const override;
  absl::StatusOr<Position> Durable() const override;
  raft::Members members() const override;
  absl::Status Flush() override;
  absl::StatusOr<Snapshot> Take(const std::string& path) override;
  absl::Status Adopt(const Snapshot& snapshot) override;
  // Like Take, but also describes the state in the snapshot. Any thread.
  struct Copied {
    Snapshot snapshot;
    AppliedState head;
    uint32_t cluster_version = 1;
  };
  absl::StatusOr<Copied> Copy(const std::string& path);
  // Only the files of such a copy, which takes a short time at any size. See Mvcc. No copy is made
  // of a state that is known to be damaged.
  absl::StatusOr<View> Checkpoint(const std::string& path);
  // Takes an error from reading such files. See Database.
  void CheckOriginals(const absl::Status& error) const { store()->CheckOriginals(error); }
  // A copy with further entries applied, which must follow applied(). The machine itself does not
  // change. Uses the temporary directories `path`.base and `path`.state.
  absl::StatusOr<Copied> CopyWith(std::span<const EntryPtr> entries, const std::string& path);
  const KvMachineOptions& options() const { return options_; }

  // Answers a request from the applied state. It is linearizable if the caller waited for a read
  // index. Fails if the key-values take more than `bytes_max`. Long reads stop when `wanted`
  // returns false.
  using ShouldContinue = std::function<bool()>;
  absl::StatusOr<etcdserverpb::RangeResponse> Range(const etcdserverpb::RangeRequest& request,
                                                    uint64_t bytes_max = kResponseBytesMax,
                                                    ShouldContinue wanted = {}) const;
  // The same for a single key, if its record is in memory. Never waits for the disk.
  std::optional<absl::StatusOr<etcdserverpb::RangeResponse>> RangeAtOnce(
      const etcdserverpb::RangeRequest& request, uint64_t bytes_max) const;
  // The same response in pages with at most `page_bytes` of key-values each, or with one key-value.
  absl::StatusOr<std::unique_ptr<RangePages>> OpenRange(
      etcdserverpb::RangeRequest request, uint64_t page_bytes, ShouldContinue wanted = {},
      uint64_t sort_bytes_max = kResponseBytesMax) const;
  // Answers a transaction that contains only ranges.
  absl::StatusOr<etcdserverpb::TxnResponse> ReadTxn(const etcdserverpb::TxnRequest& request,
                                                    uint64_t bytes_max = kResponseBytesMax,
                                                    ShouldContinue wanted = {}) const;
  // Computes a hash of the keys at `revision`; 0 means the current one. It is the same before and
  // after a compaction.
  absl::StatusOr<etcdserverpb::HashKVResponse> HashKv(Revision revision,
                                                      ShouldContinue wanted = {}) const;

  int64_t CountAtLeast(const KeyRange& range) const;               // See Mvcc.
  absl::StatusOr<Footprint> Measure(const KeyRange& range) const;  // Likewise.

  // Calls `done` when everything below `revision` is deleted, possibly at once. Any thread.
  using CompactionDone = absl::AnyInvocable<void(absl::Status) &&>;
  void AwaitCompacted(Revision revision, CompactionDone done);

  // Leases in the applied state.
  std::optional<Lease> FindLease(int64_t id) const;
  std::vector<Lease> Leases(int64_t from = INT64_MIN, size_t most = SIZE_MAX) const;  // See Mvcc.
  size_t lease_count() const;

  // Users and roles. A change is visible here before any later change of a key is. So a reader that
  // checks its rights after it has read never returns what was written after it lost them.
  std::shared_ptr<const Users> users() const;
  std::shared_ptr<const TokenEnds> token_ends() const;
  // Its checks of leases read from the disk.
  Permissions PermissionsWithLeases(const Principal& principal) const;

  AppliedState applied_state()
      const;  // Applied position, revision, compacted revision, keys, digest.
  // The machine version of the cluster, as of applied(). Only a command raises it.
  uint32_t cluster_version() const;
  Maintenance maintenance() const;       // Alarms and downgrade, as of applied().
  uint64_t data_bytes() const override;  // Size of the data, for the quota. See Mvcc.
  // The clusters that this one has replaced, as server/cluster encodes them. Reads the disk. Empty
  // after an error.
  std::string Ancestors() const;
  // Begins to free disk space if deleted data takes much of it. Call it about once a second.
  // Returns at once.
  void Reclaim(Mvcc::Space space);
  uint64_t SizeOnDisk() const;      // Size of the state's files, in bytes.
  uint64_t CompactionDebt() const;  // See Database.
  DatabaseMemory Memory() const;
  void SetCacheSize(CacheSize size);  // Until a snapshot replaces the state.
  // Views for other reads. They may outlive the machine for a short time.
  View Latest() const;
  absl::StatusOr<View> At(Revision revision) const;  // 0: the current revision.

  // Sets the listener for applied revisions; null removes it. The previous listener may still be
  // called for a run that is being applied.
  void SetApplyListener(std::shared_ptr<ApplyListener> listener);
  // `record` gets the entries of each batch on the apply loop, before their result is readable.
  // Call this before the first Apply.
  using Recorder = std::function<void(const AppliedState& before, std::span<const AppliedEntry>)>;
  void SetRecorder(Recorder record) { record_ = std::move(record); }

 private:
  // Runs compactions on other threads. Its tasks may outlive the machine.
  class Compactions;

  // State besides keys and leases.
  struct Metadata {
    raft::Members members;
    uint32_t cluster_version = 1;
    Maintenance maintenance;
    std::shared_ptr<const Users> users;
    std::shared_ptr<const TokenEnds> token_ends;
    Lineage lineage;
  };

  KvMachine(KvMachineOptions options, StateDirectory directory, std::shared_ptr<Mvcc> store,
            Metadata metadata);
  static absl::StatusOr<Metadata> ReadMetadata(const View& view, uint32_t machine_version);
  std::shared_ptr<Mvcc> store() const;
  StateDamage::Kind damage() const {
    return options_.damage ? options_.damage->kind() : StateDamage::Kind::kNone;
  }
  // Returns whether `status` is OK. Otherwise stalls the machine, or ends the process.
  bool Require(const absl::Status& status);
  // Turns an error of `used` into DataLoss if damage or a repair explains it.
  absl::Status Explain(const std::shared_ptr<Mvcc>& used, absl::Status status) const;
  std::shared_ptr<ApplyListener> apply_listener() const;
  // Discards what a failed batch has done to pending_. The arguments are from before that batch.
  void UndoPending(std::shared_ptr<const Users> users, std::shared_ptr<const TokenEnds> token_ends);
  void NotifyListener(AppliedRevisions applied);
  Reply ApplyEntry(Batch& batch, const Committed& committed,
                   std::vector<LeaseChange>& lease_changes);
  Reply Execute(Batch& batch, const CommandView& command, const Committed& committed,
                std::vector<LeaseChange>& lease_changes);
  absl::Status Authorize(const Batch& batch, const CommandView& command) const;
  Reply ExecuteUsers(Batch& batch, const CommandView& command);
  Reply ExecuteTokens(Batch& batch, const CommandView& command);
  Reply ExecuteClusterVersion(Batch& batch, const CommandView& command);
  template <typename Request>
  Reply ExecuteMaintenance(Batch& batch, const CommandView& command,
                           Reply (*change)(Maintenance&, const Request&, Revision));

  // Constant after construction.
  const KvMachineOptions options_;
  const std::shared_ptr<Compactions> compactions_;

  // Used by the apply loop only.
  StateDirectory directory_;
  Recorder record_;
  Metadata pending_;  // With the commands of the current batch.

  mutable Mutex mutex_;
  std::shared_ptr<Mvcc> store_ ABSL_GUARDED_BY(mutex_);
  // Users and tokens change here with their command; the rest after its batch is written.
  Metadata metadata_ ABSL_GUARDED_BY(mutex_);
  std::shared_ptr<ApplyListener> apply_listener_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
