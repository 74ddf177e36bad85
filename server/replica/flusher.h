// Keeps the Raft log short. The state machine has no WAL, so the log may drop only flushed entries.
// The Flusher flushes the state machine in the background, and then tells the core to drop those
// entries. Its Pacer slows the growth of the log during a flush. Runs on the raft loop.
#pragma once

#include <memory>

#include "server/replica/log_writer.h"
#include "server/replica/pacer.h"
#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"

namespace kv {

class Flusher {
 public:
  Flusher(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
          raft::Core& core, LogWriter& log);

  // Begins a flush if enough entries are applied. One is enough if it is old, or the log is full.
  void FlushIfDue(bool log_full);
  // Flushes and drops the entries through `index` as soon as possible.
  void DropEarly(Index index);
  void OnSnapshotAdopted(Index index) { flushed_ = index; }
  // On a follower, asks the leader to stop sending entries (Flow::kHold) while the Pacer refuses.
  void UpdateFlow();
  void OnTick();
  Pacer& pacer() { return pacer_; }

 private:
  uint64_t BytesPerFlush() const;
  void ReportSlowFollowers();

  const ReplicaOptions& options_;
  const ReplicaParts& parts_;
  RaftLoop& loop_;
  raft::Core& core_;
  LogWriter& log_;
  Pacer pacer_;
  Index flushed_;            // The state machine is flushed through this index.
  uint64_t data_bytes_ = 0;  // The size of the machine's data at the last tick.
  uint64_t jitter_ = 0;      // A random number that brings the next flush up to a quarter earlier.
  // The log's last index, and when it changed. The time becomes infinite once the member is idle.
  Index idle_at_ = 0;
  absl::Duration idle_since_ = absl::InfiniteDuration();
  absl::Duration flush_by_ = absl::InfiniteDuration();  // The deadline for the next flush.
  absl::Duration next_slow_report_;
  const std::unique_ptr<Loop> flush_loop_;
};

}  // namespace kv
