// KvBackend maintains the database files below the state machine: it deletes compacted history,
// reclaims and purges disk space, sizes the caches, and produces snapshots and hashes.
//
// All of this is local to one member. It never changes the keys or any other replicated state, so
// it needs no log entry and may run while entries are applied. Functions that copy or hash data
// wait for the disk, possibly for a long time.
//
// A KvMachine owns the backend, and points it to the new database when it installs a snapshot. The
// backend owns the background compaction, which runs on KvMachineOptions::work. Thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "server/kv/kv_machine_options.h"
#include "server/kv/kv_store.h"
#include "storage/mvcc/mvcc.h"
#include "storage/snapshot/snapshot.h"

namespace etcdserverpb {
class HashKVResponse;
}

namespace kv {

// From this machine version on, STATE_CHECK exists, and HashKV covers the history.
inline constexpr uint32_t kWholeHashVersion = 3;

class KvBackend {
 public:
  // Fails all pending AwaitCompacted calls with Unavailable.
  ~KvBackend();

  rocksdb::Env* env() const { return options_.env; }
  const std::string& data_dir() const { return options_.data_dir; }
  // Returns the current database, for verifying its files. The pointer keeps the database open, and
  // a different pointer means that a snapshot has replaced the state.
  std::shared_ptr<const Database> database() const;

  // Disk space and memory.

  // Calls `done` once compaction has deleted the history below `revision`, possibly at once.
  using CompactionDone = absl::AnyInvocable<void(absl::Status) &&>;
  void AwaitCompacted(Revision revision, CompactionDone done);
  // Begins to free disk space if deleted data takes much of it. Call it about once a second.
  // Returns at once.
  void Reclaim(Mvcc::Space space);
  // See Mvcc::Purge. The caller must hold database() while it uses the pass.
  absl::StatusOr<std::unique_ptr<PurgePass>> Purge() { return mvcc()->Purge(); }
  // Installing a snapshot resets the cache size.
  void SetCacheSize(CacheSize size) { mvcc()->SetCacheSize(size); }

  // Snapshots.

  // Checks new large values, and makes a RocksDB checkpoint at `path`. Fails on a damaged state.
  absl::StatusOr<View> Checkpoint(const std::string& path);
  // Like Checkpoint, but adds the manifest that turns the checkpoint into a snapshot.
  struct Copied {
    Snapshot snapshot;
    AppliedState head;
    uint32_t cluster_version = kInitialClusterVersion;
  };
  absl::StatusOr<Copied> Copy(const std::string& path);
  // If `error` from reading a checkpoint is DataLoss, checks the original files for damage too.
  void CheckSourceFiles(const absl::Status& error) const { mvcc()->CheckSourceFiles(error); }

  // Hashes, for comparing the members.

  // Computes a hash of the keys at `revision`; 0 means the current one. See kWholeHashVersion.
  absl::StatusOr<etcdserverpb::HashKVResponse> HashKv(
      Revision revision, KvStore::ShouldContinue should_continue = {}) const;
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

 private:
  friend class KvMachine;
  // Runs compactions on other threads. Its tasks may outlive the backend.
  class Compactions;

  // Both arguments must outlive the backend.
  KvBackend(const KvMachineOptions& options, const KvStore& store);

  std::shared_ptr<Mvcc> mvcc() const { return store_.mutable_mvcc(); }
  absl::StatusOr<Copied> AddManifest(const View& view, const std::string& path);

  // The apply loop calls the next four functions.
  void CountChanges(size_t changes);  // The rate of key changes sets the pace of a compaction.
  void StartCompaction();
  void KeepCheckedState();                    // Keeps the current state for StateAt.
  void SwitchTo(std::shared_ptr<Mvcc> next);  // Call it right before a snapshot replaces the state.

  const KvMachineOptions& options_;
  const KvStore& store_;
  const std::shared_ptr<Compactions> compactions_;

  mutable Mutex mutex_;
  CheckedState checked_ ABSL_GUARDED_BY(mutex_);  // The state at the last STATE_CHECK.
};

}  // namespace kv
