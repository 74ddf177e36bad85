// Applies committed entries to the state machine and passes its replies to the callers.
//
// The apply loop passes all queued entries to the state machine, which applies as many as it can in
// one batch. Their replies go out before the next batch begins. Only the apply loop writes to the
// state machine.
#pragma once

#include <cstddef>
#include <deque>
#include <functional>
#include <memory>
#include <span>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "base/mutex.h"
#include "base/runtime/completion.h"
#include "base/runtime/runtime.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"

namespace kv {

class Applier {
 public:
  struct Work {
    EntryPtr entry;
    Completion<ProposalResult> completion;  // Empty if no request waits for the entry.
    Phases phases{};                        // The request's timings up to `committed_at`.
    absl::Duration committed_at{};
  };
  // Called on the apply loop after each batch, with its last position, before the replies go out.
  using Applied = std::function<void(Position)>;

  Applier(const ReplicaParts& parts, Applied applied);

  // Queues one or more entries, which must be in log order. Thread-safe.
  void Submit(std::vector<Work> work);
  // Calls `done` on the apply loop with the result of StateMachine::DryRun.
  void DryRun(std::string command, absl::AnyInvocable<void(absl::Status) &&> done);
  // Applies all submitted entries, then installs the verified snapshot and calls `installed`.
  void InstallSnapshot(Snapshot snapshot, Loop::Task installed);
  // Calls `closed` after applying all submitted entries.
  void Close(Loop::Task closed);
  // Returns the longest time from commit to apply since the last call, including the time that
  // unapplied entries have waited so far. Thread-safe.
  absl::Duration TakeLongestWait();

 private:
  struct PendingBatch {  // The entries of one Submit call, until all of them are applied.
    Index last_index = 0;
    absl::Duration committed_at;
  };

  void ApplyQueued();
  // Applies a prefix of `batch` and returns its length.
  size_t ApplyBatch(std::span<Work> batch) ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);
  void RecordApplyDelay(Index through, absl::Duration now);

  Mutex mutex_;
  std::deque<PendingBatch> pending_ ABSL_GUARDED_BY(mutex_);
  absl::Duration longest_wait_ ABSL_GUARDED_BY(mutex_);

  std::vector<Work> queued_ ABSL_GUARDED_BY(*loop_);
  bool failed_ ABSL_GUARDED_BY(*loop_) = false;

  const ReplicaParts& parts_;
  const Applied applied_;

  // Declared last, so that the loop and its queued tasks are destroyed first.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
