// Writes the log to disk by group commit. Writes that arrive during one sync are all part of the
// next, so batches grow with the latency of the disk. There is no timer, and no limit but one on
// bytes.
//
// Owns the LogStore and its floor; uses them on the log loop. Any disk error ends the process
// through `fatal`. If `fatal` returns, the writer reports nothing as durable any more, even if
// later writes succeed.
#pragma once

#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "server/raft/core.h"
#include "server/runtime/runtime.h"
#include "storage/floor.h"
#include "storage/log_store.h"

namespace kv {

class LogWriter {
 public:
  // Called on the log loop when writes are durable, in the order submitted.
  using Done = std::function<void(std::vector<raft::Write>)>;
  using Fatal = std::function<void(std::string_view sentence)>;
  using Synced = std::function<void(absl::Duration took, size_t entries, size_t bytes)>;
  struct Parts {
    Runtime* runtime = nullptr;
    std::unique_ptr<LogStore> store;
    std::unique_ptr<Floor> floor;
    Done done;
    Fatal fatal;
    Synced synced;  // For metrics; may be empty.
  };

  explicit LogWriter(Parts parts);

  // Any thread may call it; only the raft loop does. Writes become durable in the order submitted.
  // `commit` is the current commit index, to which the floor is raised periodically.
  void Submit(raft::Write write, Index commit);

  // The memory of the log's database. Any thread.
  DatabaseMemory Memory() const ABSL_NO_THREAD_SAFETY_ANALYSIS { return store_->Memory(); }

  // Records durably that the snapshot at `position` is about to become the machine's state. Then
  // calls `noted` on the log loop.
  void BeginAdopting(Position position, Loop::Task noted);

  // Deletes the log up to and including `position`. Not synced.
  void DropThrough(Position position);

  // Gives memory back, because nothing was written for a while.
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

  // Guarded by loop_.
  const std::unique_ptr<LogStore> store_ ABSL_PT_GUARDED_BY(*loop_);
  const std::unique_ptr<Floor> floor_ ABSL_PT_GUARDED_BY(*loop_);
  std::vector<raft::Write> queued_ ABSL_GUARDED_BY(*loop_);
  Index commit_ ABSL_GUARDED_BY(*loop_) = 0;
  bool floor_due_ ABSL_GUARDED_BY(*loop_) = false;
  bool failed_ ABSL_GUARDED_BY(*loop_) = false;

  // Constant after construction.
  Runtime* const runtime_;
  const Done done_;
  const Fatal fatal_;
  const Synced synced_;

  // Last member, so that it is destroyed first, with its queued tasks.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
