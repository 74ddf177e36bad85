// Writes the Raft log to disk with group commit. Writes that arrive during one sync share the next
// one, so batches grow with disk latency. There is no batching timer, only a size limit.
//
// Owns the LogStore and the LogWatermark, and uses them on the log loop. Any disk error ends the
// process through ReplicaParts::fatal. If `fatal` returns, no later write is reported as durable.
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

  LogWriter(ReplicaParts& parts, Done done);  // Takes the store and watermark from `parts`.
  void Stop() { loop_->Stop(); }              // Drops all queued and later work.

  // Queues a write. Writes become durable in the order submitted. Thread-safe.
  void Submit(raft::Write write);

  // Reports that the entries through `commit` are committed and durable. The log watermark records
  // the index within 200 ms. Thread-safe, and doesn't wake the log loop.
  void SetCommit(Index commit) { commit_.store(commit, std::memory_order_relaxed); }

  // The memory usage of the log's database. Thread-safe.
  DatabaseMemory Memory() const ABSL_NO_THREAD_SAFETY_ANALYSIS { return store_->Memory(); }

  // Durably records that the snapshot at `position` is about to be installed, and then calls
  // `recorded` on the log loop.
  void BeginInstalling(Position position, Loop::Task recorded);

  // Deletes the log through `position`, without a sync. `bytes_left` is the size of the entries
  // that remain.
  void DropThrough(Position position, uint64_t bytes_left);

  void SetBaseMembers(Position base, std::string members);

  // Calls `done` with the result of LogStore::Purge, after all earlier DropThrough calls.
  void Purge(absl::AnyInvocable<void(std::unique_ptr<PurgePass>) &&> done);

  SyncMeter& meter() { return meter_; }
  void ProbeDisk();  // Performs a test sync for the meter to measure. Thread-safe.

  // Starts flushing the log store's memtables, to free memory.
  void ReleaseBuffers();

  // Syncs all submitted writes and the log watermark, then calls `closed` on the log loop.
  void Close(Index commit, Loop::Task closed);

 private:
  void CommitQueued();
  void RaiseWatermark() ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);
  void RaiseWatermarkLater() ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);
  // Returns false if the disk failed, now or earlier. `what` describes the operation.
  bool Succeeded(const absl::Status& status, std::string_view what)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);

  const std::unique_ptr<LogStore> store_ ABSL_PT_GUARDED_BY(*loop_);
  const std::unique_ptr<LogWatermark> watermark_ ABSL_PT_GUARDED_BY(*loop_);
  std::vector<raft::Write> queued_ ABSL_GUARDED_BY(*loop_);
  bool watermark_timer_set_ ABSL_GUARDED_BY(*loop_) = false;
  bool failed_ ABSL_GUARDED_BY(*loop_) = false;

  std::atomic<Index> commit_ = 0;

  const ReplicaParts& parts_;
  const Done done_;
  SyncMeter meter_{*parts_.runtime};

  // Declared last, so that the loop and its queued tasks are destroyed first.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
