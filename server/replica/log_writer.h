// Writes the log to disk by group commit. Writes that arrive during one sync are all part of the
// next, so batches grow with the latency of the disk. There is no timer, only a limit on bytes.
//
// Owns the LogStore and its floor; uses them on the log loop. Any disk error ends the process
// through `fatal`. If `fatal` returns, the writer reports nothing as durable any more, even if
// later writes succeed.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "server/replica/replica_parts.h"
#include "server/replica/sync_meter.h"

namespace kv {

class LogWriter {
 public:
  // Called on the log loop when writes are durable, in the order submitted.
  using Done = std::function<void(std::vector<raft::Write>)>;

  LogWriter(ReplicaParts& parts, Done done);  // Takes the log store and the floor out of `parts`.
  void Stop() { loop_->Stop(); }              // Drops all queued and later work.

  // Queues a write. Writes become durable in the order submitted. Thread-safe.
  void Submit(raft::Write write);

  // Reports that the entries through `commit` are committed and durable. The index is written to
  // the Floor's file within 200 ms. Thread-safe. Does not wake the log loop.
  void SetCommit(Index commit) { commit_.store(commit, std::memory_order_relaxed); }

  // The memory of the log's database. Thread-safe.
  DatabaseMemory Memory() const ABSL_NO_THREAD_SAFETY_ANALYSIS { return store_->Memory(); }

  // Records durably that the snapshot at `position` is about to become the machine's state. Then
  // calls `recorded` on the log loop.
  void BeginAdopting(Position position, Loop::Task recorded);

  // Deletes the log through `position`, without a sync. `bytes_left` is the size of the rest.
  void DropThrough(Position position, uint64_t bytes_left);

  void SetBaseMembers(Position base, std::string members);

  // Calls `done` with LogStore::Purge, after all earlier drops.
  void Purge(absl::AnyInvocable<void(std::unique_ptr<PurgePass>) &&> done);

  SyncMeter& meter() { return meter_; }
  void ProbeDisk();  // Makes one sync for the meter. Thread-safe.

  // Frees memory by starting to flush the write buffers of the log store.
  void Rest();

  // Syncs all submitted writes and the floor. Then calls `closed` on the log loop.
  void Close(Index commit, Loop::Task closed);

 private:
  void CommitQueued();
  void RaiseFloor() ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);
  void RaiseFloorLater() ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);
  // Returns false if the disk failed, now or earlier. `what` describes the operation.
  bool Succeeded(const absl::Status& status, std::string_view what)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);

  const std::unique_ptr<LogStore> store_ ABSL_PT_GUARDED_BY(*loop_);
  const std::unique_ptr<Floor> floor_ ABSL_PT_GUARDED_BY(*loop_);
  std::vector<raft::Write> queued_ ABSL_GUARDED_BY(*loop_);
  bool floor_due_ ABSL_GUARDED_BY(*loop_) = false;
  bool failed_ ABSL_GUARDED_BY(*loop_) = false;

  std::atomic<Index> commit_ = 0;

  const ReplicaParts& parts_;
  const Done done_;
  SyncMeter meter_{*parts_.runtime};

  // The loop is the last member, so that it is destroyed first, with its queued tasks.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
