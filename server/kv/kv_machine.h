// The key-value state machine: applies log entries to the keys and answers reads.
//
// Only the apply loop calls Apply and Adopt. Everything else may be called from any thread. Each
// read is consistent at one revision and never waits for a disk write. Replies and responses are
// etcdserverpb messages whose header contains only the revision; server/api/services adds the rest.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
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
#include "storage/mvcc/restore_record.h"

namespace etcdserverpb {
class HashKVResponse;
class RangeRequest;
class RangeResponse;
}  // namespace etcdserverpb

namespace kv {

// A log entry, and the state after it.
struct AppliedEntry {
  const Entry* entry = nullptr;
  Revision revision = 0;
  uint64_t digest = 0;
  int64_t time_ms = 0;
};

// Returns a no-op command whose log entry is always recorded in the Lineage (mvcc/lineage.h).
const std::string& LandmarkCommand();

// From this machine version on, STATE_CHECK exists, and HashKV covers the history.
inline constexpr uint32_t kWholeHashVersion = 3;

// The metadata row with StateHash::sources (server/member/state_check.h). It is not replicated.
inline constexpr std::string_view kSourcesRow = "sources";

struct KvMachineOptions {
  rocksdb::Env* env = nullptr;
  std::string data_dir;                        // Must exist. See state_directory.h for its layout.
  uint32_t machine_version = kMachineVersion;  // The member stops if the cluster needs a newer one.
  size_t memtable_bytes = size_t{28} << 20;
  size_t block_cache_bytes = size_t{40} << 20;
  size_t record_cache_bytes = size_t{52} << 20;
  // Apply ends its batch once Batch::cost() has reached this limit.
  uint64_t batch_cost_max = uint64_t{8} << 20;
  // CheckCommand refuses a command with more protobuf fields (proto/internal/parse.h).
  size_t command_fields_max = SIZE_MAX;
  KeyedHash record_cache_hash = KeyedHash();  // The hash should have a random secret.
  // Runs a task on a thread that may wait for the disk. Tasks may run in any order, and also after
  // the machine is destroyed; then they do nothing.
  std::function<void(absl::AnyInvocable<void() &&>)> work;
  // Runs a task like `work`, but after a delay. If it is empty, compactions never pause.
  std::function<void(absl::Duration, absl::AnyInvocable<void() &&>)> work_after = nullptr;
  // Called from any thread when writing the state failed. The owner must exit the process.
  std::function<void(const absl::Status&)> on_background_error;
  OpenDatabase open_database;  // If it is empty, the machine uses RocksDB.
  // Called on the apply loop with the changes of leases, after they are readable. May be empty.
  std::function<void(std::vector<LeaseChange>)> on_leases;
  // Receives all findings of damage. If it is null, damage that blocks an entry is fatal.
  std::shared_ptr<StateDamage> damage = nullptr;
  std::string damaged_dir = {};  // The directory where Adopt leaves the files of a damaged state.
  bool read_only = false;        // Open changes no file, and the machine may only be read.
};

class KvMachine : public StateMachine {
 public:
  // Creates the durable state of a new member, with applied position `at`, `members` and no keys.
  // Returns AlreadyExists if data_dir already has a state.
  static absl::Status Create(const KvMachineOptions& options, Position at,
                             const raft::Members& members);
  // CreateFromSnapshot is like Create, but copies the data of a verified snapshot.
  struct Origin {
    uint64_t revision_bump = 0;
    bool mark_compacted = false;
    // These bytes are appended to the snapshot's Ancestors(). An empty string clears the ancestors.
    std::string ancestors = {};
    // Names the direct source. The snapshot supplies the earlier ones, and `last_write_ms`.
    RestoreRecord record = {};
  };
  static absl::Status CreateFromSnapshot(const KvMachineOptions& options, Position at,
                                         const raft::Members& members, const Snapshot& snapshot,
                                         const Origin& origin);
  static absl::StatusOr<std::unique_ptr<KvMachine>> Open(KvMachineOptions options);
  // Returns an empty machine that applies nothing, for a member whose database cannot be opened.
  // The member can then still use its log and receive a snapshot, but must not serve clients.
  static absl::StatusOr<std::unique_ptr<KvMachine>> OpenPlaceholder(KvMachineOptions options,
                                                                    Position at,
                                                                    const raft::Members& members,
                                                                    const absl::Status& why);
  // Moves the snapshot's database into data_dir, which must have no state yet, and opens it.
  static absl::StatusOr<std::unique_ptr<KvMachine>> OpenSnapshot(KvMachineOptions options,
                                                                 const Snapshot& snapshot);
  // Fails all pending AwaitCompacted calls with Unavailable.
  ~KvMachine() override;

  std::vector<Reply> Apply(std::span<const Committed> run) override;
  raft::Health health() const override;
  absl::Status DryRun(std::string_view command) override;
  // Returns false if the state is a placeholder or has diverged, and so must not answer clients.
  bool IsTrusted() const { return damage() < StateDamage::Kind::kLost; }
  std::shared_ptr<const Database> database() const;  // For verifying the database files.
  absl::Status CheckCommand(std::string_view command) const override;
  Position applied() const override { return store()->applied_state().applied; }
  Index applying() const override { return applying_.load(std::memory_order_relaxed); }
  absl::StatusOr<Position> Durable() const override;
  raft::Members members() const override;
  absl::Status Flush() override;
  absl::StatusOr<Snapshot> Take(const std::string& path) override;
  absl::Status Adopt(const Snapshot& snapshot) override;
  // Copy is like Take, but also returns the snapshot's AppliedState and version. Thread-safe.
  struct Copied {
    Snapshot snapshot;
    AppliedState head;
    uint32_t cluster_version = kInitialMachineVersion;
  };
  absl::StatusOr<Copied> Copy(const std::string& path);
  // Checks new large values, and makes a RocksDB checkpoint at `path`. Fails on a damaged state.
  absl::StatusOr<View> Checkpoint(const std::string& path);
  // If `error` from reading a checkpoint is DataLoss, checks the original files for damage too.
  void CheckOriginals(const absl::Status& error) const { store()->CheckOriginals(error); }
  // Like Copy, but applies `entries` to the copy only. They must start right after applied(). Uses
  // the temporary directories `path`.base and `path`.state. It also copies bad values.
  absl::StatusOr<Copied> CopyWith(std::span<const EntryPtr> entries, const std::string& path);
  const KvMachineOptions& options() const { return options_; }

  // Range answers a request from the applied state. It is linearizable if the caller waited for a
  // read index. Fails if the key-values take more than `bytes_max`. Long reads stop when
  // `should_continue` returns false. `meter` counts the result's memory (View::WithMeter).
  using ShouldContinue = std::function<bool()>;
  absl::StatusOr<etcdserverpb::RangeResponse> Range(const etcdserverpb::RangeRequest& request,
                                                    uint64_t bytes_max = kResponseBytesMax,
                                                    ShouldContinue should_continue = {},
                                                    View::Meter meter = {}) const;
  // Answers a request for one key from memory, or returns nothing. Never waits for the disk.
  std::optional<absl::StatusOr<etcdserverpb::RangeResponse>> RangeAtOnce(
      const etcdserverpb::RangeRequest& request, uint64_t bytes_max) const;
  // Returns the response of Range in pages with about `page_bytes` of key-values each.
  absl::StatusOr<std::unique_ptr<RangePages>> OpenRange(etcdserverpb::RangeRequest request,
                                                        uint64_t page_bytes,
                                                        ShouldContinue should_continue = {},
                                                        uint64_t sort_bytes_max = kResponseBytesMax,
                                                        View::Meter sort_meter = {}) const;
  // Computes a hash of the keys at `revision`; 0 means the current one. See kWholeHashVersion.
  absl::StatusOr<etcdserverpb::HashKVResponse> HashKv(Revision revision,
                                                      ShouldContinue should_continue = {}) const;

  // What members can compare only at one log index, because it has no history.
  struct CheckedState {
    Index index = 0;
    Revision revision = 0;
    Revision compacted = 0;
    // Returns the hash of these revisions, the leases with their keys, the users and the quotas. It
    // may wait for the disk.
    std::function<absl::StatusOr<uint32_t>()> hash = [] { return 0U; };
  };
  // Fails unless `index` is that of the last applied entry or STATE_CHECK command.
  absl::StatusOr<CheckedState> StateAt(Index index) const;
  // Clears kSourcesRow, unless a snapshot has replaced the database `confirmed`.
  void ForgetSources(const Database* confirmed);
  // The log index at which the members were last found to differ, or 0. Reads the disk.
  Index LastMismatch() const;

  // These two functions estimate the size of a range. storage/mvcc/mvcc.h has the details.
  int64_t CountAtLeast(const KeyRange& range) const { return store()->CountAtLeast(range); }
  absl::StatusOr<Footprint> Measure(const KeyRange& range) const { return store()->Measure(range); }

  // Calls `done` once compaction has deleted the history below `revision`, possibly at once.
  using CompactionDone = absl::AnyInvocable<void(absl::Status) &&>;
  void AwaitCompacted(Revision revision, CompactionDone done);

  // These functions read the applied leases. Leases returns up to `most` with id >= `from`.
  std::optional<Lease> FindLease(int64_t id) const { return store()->FindLease(id); }
  std::vector<Lease> Leases(int64_t from = INT64_MIN, size_t most = SIZE_MAX) const {
    return store()->Leases(from, most);
  }
  size_t lease_count() const { return store()->lease_count(); }
  int64_t CountLeasesOf(const std::string& owner) const { return store()->CountLeasesOf(owner); }
  std::map<std::string, int64_t> LeaseOwners() const { return store()->LeaseOwners(); }

  // Returns the users and roles. Their changes are visible before any later change of a key. So a
  // reader that checks permissions after reading never returns data written after a revocation.
  std::shared_ptr<const Users> users() const;
  std::shared_ptr<const TokenEnds> token_ends() const;
  // Returns permissions that also check the keys of leases. These checks read from the disk.
  Permissions PermissionsWithLeases(const Principal& principal) const;

  // Null if there are none.
  std::shared_ptr<const Quotas> quotas() const { return store()->quotas(); }
  AppliedState applied_state() const { return store()->applied_state(); }
  uint32_t cluster_version() const override;
  uint32_t cluster_version_at_open() const { return cluster_version_at_open_; }
  std::shared_ptr<const MaintenanceState> maintenance()
      const;  // Alarms and downgrade, as of applied().
  // The size of the data that counts for the quota.
  uint64_t data_bytes() const override { return store()->data_bytes(); }
  // Returns the clusters that this cluster has replaced, encoded by server/member/cluster. Reads
  // the disk, and returns an empty string if that fails.
  std::string Ancestors() const;
  // Begins to free disk space if deleted data takes much of it. Call it about once a second.
  // Returns at once.
  void Reclaim(Mvcc::Space space);
  // See Mvcc::Purge. The caller must hold database() while it uses the pass.
  absl::StatusOr<std::unique_ptr<PurgePass>> Purge() { return store()->Purge(); }
  // Size of the state's files, in bytes.
  uint64_t SizeOnDisk() const { return store()->SizeOnDisk(); }
  // The estimated bytes of pending RocksDB compactions.
  uint64_t CompactionDebt() const { return store()->CompactionDebt(); }
  DatabaseMemory Memory() const { return store()->Memory(); }
  // Installing a snapshot resets the cache size.
  void SetCacheSize(CacheSize size) { store()->SetCacheSize(size); }
  // Views for other reads. They may outlive the machine for a short time.
  View Latest() const { return store()->Latest(); }
  // Revision 0 means the current one.
  absl::StatusOr<View> At(Revision revision) const { return store()->At(revision); }

  // Sets the listener for applied revisions; null removes it. An Apply call in progress may still
  // notify the previous listener.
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
    uint32_t cluster_version = kInitialMachineVersion;
    std::shared_ptr<const MaintenanceState> maintenance;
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
  // Returns status.ok(). An error from damage stalls the machine; any other exits the process.
  bool Require(const absl::Status& status);
  // Turns an error from the store `used` into DataLoss if that store is damaged or was replaced.
  absl::Status Explain(const std::shared_ptr<Mvcc>& used, absl::Status status) const;
  std::shared_ptr<ApplyListener> apply_listener() const;
  // Rolls back pending_ after a failed batch. Pass the values from before that batch.
  void UndoPending(std::shared_ptr<const Users> users, std::shared_ptr<const TokenEnds> token_ends);
  absl::StatusOr<Copied> AddManifest(const View& view, const std::string& path);
  void KeepCheckedState();
  void NotifyListener(AppliedRevisions applied);
  Reply ApplyEntry(Batch& batch, const Committed& committed,
                   std::vector<LeaseChange>& lease_changes);
  Reply Execute(Batch& batch, const CommandView& command, const Committed& committed,
                std::vector<LeaseChange>& lease_changes);
  absl::Status Authorize(const Batch& batch, const CommandView& command) const;
  Reply ExecuteUsers(Batch& batch, const CommandView& command);
  Reply ExecuteTokens(Batch& batch, const CommandView& command);
  Reply ExecuteCheck(Batch& batch, const CommandView& command, Index index);
  Reply ExecuteClusterVersion(Batch& batch, const CommandView& command);
  Reply ExecuteMaintenance(Batch& batch, const CommandView& command);

  const KvMachineOptions options_;
  const std::shared_ptr<Compactions> compactions_;
  const uint32_t cluster_version_at_open_;

  // Only the apply loop uses these fields.
  StateDirectory directory_;
  Recorder record_;
  std::atomic<Index> applying_ = 0;
  Index check_index_ = 0;  // The index of the last STATE_CHECK.
  Metadata pending_;       // The metadata including the changes of the current batch.

  mutable Mutex mutex_;
  std::shared_ptr<Mvcc> store_ ABSL_GUARDED_BY(mutex_);
  // The readers' copy of pending_. Users and tokens change at once, the rest after Mvcc::Commit.
  Metadata metadata_ ABSL_GUARDED_BY(mutex_);
  CheckedState checked_ ABSL_GUARDED_BY(mutex_);  // The state at the last STATE_CHECK.
  std::shared_ptr<ApplyListener> apply_listener_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
