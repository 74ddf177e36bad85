// Applies committed entries to the state machine and passes its replies to the callers.
//
// The entries that are queued when the apply loop wakes are offered to the machine together. It
// applies as many of them as it can in one batch. Their callers get the replies before the next
// batch begins. Only the apply loop writes to the machine.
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
    Completion<ProposalResult> completion;  // It is empty if no request waits for the entry.
    Phases phases{};                        // The request's timings up to `committed_at`.
    absl::Duration committed_at{};
  };
  // Called when the machine has applied everything up to a position. Runs on the apply loop, before
  // the replies are sent.
  using Applied = std::function<void(Position)>;

  Applier(const ReplicaParts& parts, Applied applied);

  // Queues one or more entries, which must come in the order of the log. Thread-safe.
  void Submit(std::vector<Work> work);
  // Calls `done` on the apply loop with the result of StateMachine::DryRun.
  void DryRun(std::string command, absl::AnyInvocable<void(absl::Status) &&> done);
  // After applying all submitted entries, replaces the machine's state by the verified snapshot and
  // calls `adopted`.
  void Adopt(Snapshot snapshot, Loop::Task adopted);
  // Calls `closed` after applying all submitted entries.
  void Close(Loop::Task closed);
  // Returns the longest wait of a submitted entry since the last call. An entry that is not applied
  // yet counts with its time so far. Thread-safe.
  absl::Duration TakeLongestWait();

 private:
  void ApplyQueued();
  // Applies the first entries of `run`, and returns their number.
  size_t ApplySome(std::span<Work> run) ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_);
  void EndWaits(Index through, absl::Duration now);

  Mutex mutex_;
  // For each call of Submit that is not finished: its last index, and the time of its commit.
  std::deque<std::pair<Index, absl::Duration>> waiting_ ABSL_GUARDED_BY(mutex_);
  absl::Duration longest_wait_ ABSL_GUARDED_BY(mutex_);

  std::vector<Work> queued_ ABSL_GUARDED_BY(*loop_);
  bool failed_ ABSL_GUARDED_BY(*loop_) = false;

  const ReplicaParts& parts_;
  const Applied applied_;

  // The loop is the last member, so that it is destroyed first, with its queued tasks.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
