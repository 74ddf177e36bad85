// KvBackend maintains the state machine's database files: it deletes compacted history, reclaims
// disk space, sizes the caches, and produces snapshots and hashes.
//
// These operations are local to one member and never change replicated state, so they need no log
// entry and can run while entries are being applied. Functions that copy or hash data may block on
// disk I/O for a long time.
//
// KvStateMachine owns the backend and switches it to the new database when a snapshot is installed.
// Background compaction runs on KvStateMachineOptions::work. Thread-safe.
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
#include "server/kv/kv_state_machine_options.h"
#include "server/kv/kv_store.h"
#include "storage/mvcc/mvcc.h"
#include "storage/snapshot/snapshot.h"

namespace etcdserverpb {
class HashKVResponse;
}

namespace kv {

// The cluster version that added STATE_CHECK and made HashKV cover the MVCC history.
inline constexpr uint32_t kFullHashVersion = 3;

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
  // Starts freeing disk space in the background if deleted data takes up a large share of it. Call
  // this about once a second.
  void Reclaim(Mvcc::Space space);
  // Returns a job that erases compacted history from the files on disk. The caller must hold the
  // pointer from database() while it uses the job.
  absl::StatusOr<std::unique_ptr<PurgePass>> Purge() { return mvcc()->Purge(); }
  // Resizes the caches. Installing a snapshot resets them to their configured sizes.
  void SetCacheSize(CacheSize size) { mvcc()->SetCacheSize(size); }

  // Snapshots.

  // Verifies newly written large values, then creates a RocksDB checkpoint at `path`. Fails if the
  // state is corrupt.
  absl::StatusOr<View> Checkpoint(const std::string& path);
  // Copy is like Checkpoint, but adds the manifest that turns the checkpoint into a snapshot.
  struct SnapshotCopy {
    Snapshot snapshot;
    AppliedState head;
    uint32_t cluster_version = kInitialClusterVersion;
  };
  absl::StatusOr<SnapshotCopy> Copy(const std::string& path);
  // Call this with the error from reading a checkpoint. If it is DataLoss, this checks whether the
  // live database's files are corrupt too.
  void CheckSourceFiles(const absl::Status& error) const { mvcc()->CheckSourceFiles(error); }

  // Hashes, for comparing the members.

  // Hashes the keys as of `revision`, or the current revision if it is 0. See kFullHashVersion.
  absl::StatusOr<etcdserverpb::HashKVResponse> HashKv(
      Revision revision, KvStore::ShouldContinue should_continue = {}) const;
  // A summary of the state that has no MVCC history, such as leases and users. That state can't be
  // read at a past revision, so members must compare it at the same log index.
  struct CheckedState {
    Index index = 0;
    Revision revision = 0;
    Revision compacted = 0;
    // Hashes the two revisions above, the leases and their keys, the users and the quotas. May
    // block on disk I/O.
    std::function<absl::StatusOr<uint32_t>()> hash;
  };
  // Returns the state at `index`, which must be the last applied entry or the last STATE_CHECK.
  absl::StatusOr<CheckedState> StateAt(Index index) const;
  // Clears the list of members whose snapshots this state was copied from (kSourcesRow). Call it
  // once a state check (member/state_check.h) has found the database `confirmed` to be correct.
  // Does nothing if a snapshot has since replaced that database.
  void ForgetSources(const Database* confirmed);
  // Returns the log index at which the members' states were last found to differ, or 0 if they
  // never were. Reads the disk.
  Index LastMismatch() const;

 private:
  friend class KvStateMachine;
  // Runs compactions on other threads. Its tasks may outlive the backend.
  class Compactions;

  // Both arguments must outlive the backend.
  KvBackend(const KvStateMachineOptions& options, const KvStore& store);

  std::shared_ptr<Mvcc> mvcc() const { return store_.mutable_mvcc(); }
  absl::StatusOr<SnapshotCopy> AddManifest(const View& view, const std::string& path);

  // Called only on the apply loop.
  void CountChanges(size_t changes);  // Compaction is paced by the rate of key changes.
  void StartCompaction();
  void KeepCheckedState();                    // Keeps the current state for StateAt.
  void SwitchTo(std::shared_ptr<Mvcc> next);  // Call just before installing a snapshot.

  const KvStateMachineOptions& options_;
  const KvStore& store_;
  const std::shared_ptr<Compactions> compactions_;

  mutable Mutex mutex_;
  CheckedState checked_ ABSL_GUARDED_BY(mutex_);  // The state at the last STATE_CHECK.
};

}  // namespace kv
