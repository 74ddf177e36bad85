// Drives Raft log compaction. The state machine has no WAL, so the log may drop only entries that
// the state machine has flushed. Flusher runs the flush in the background and then tells the core
// to drop those entries, while its Pacer limits log growth. Runs on the raft loop.
#pragma once

#include <memory>

#include "server/replica/log_writer.h"
#include "server/replica/pacer.h"
#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"
#include "server/replica/status_board.h"

namespace kv {

class Flusher {
 public:
  Flusher(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
          raft::Core& core, LogWriter& log, const StatusBoard& board);

  // Starts a flush if enough applied entries are unflushed, if they are old, or if the log is full.
  // Only in the last case does it start one that may not fit on the disk.
  void FlushIfDue(bool log_full);
  // Flushes and drops the entries through `index` as soon as possible.
  void DropEarly(Index index);
  void OnSnapshotInstalled(Index index) { flushed_ = index; }
  // On a follower, asks the leader to pause (Flow::kPaused) while the Pacer allows no more entries.
  void UpdateFlow();
  void OnTick();
  Pacer& pacer() { return pacer_; }

 private:
  bool IsEnoughToFlush(uint64_t bytes, uint64_t entries) const;
  bool HasRoomFor(uint64_t bytes) const;
  void ReportSlowFollowers();

  const ReplicaOptions& options_;
  const ReplicaParts& parts_;
  RaftLoop& loop_;
  raft::Core& core_;
  LogWriter& log_;
  const StatusBoard& board_;
  Pacer pacer_;
  Index flushed_;            // The state machine is flushed through this index.
  uint64_t data_bytes_ = 0;  // The state machine's size at the last tick.
  uint64_t keys_ = 0;        // Its number of keys at that time.
  uint64_t jitter_ = 0;      // Random; makes the next flush up to 25% earlier.
  // The log's last index and when it last changed. The time is infinite while the member is idle.
  Index last_index_ = 0;
  absl::Duration last_append_at_ = absl::InfiniteDuration();
  absl::Duration flush_deadline_ = absl::InfiniteDuration();
  absl::Duration next_slow_report_;
  const std::unique_ptr<Loop> flush_loop_;
};

}  // namespace kv
