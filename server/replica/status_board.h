// The state of a Replica as other threads see it. The raft loop publishes it; any thread reads it.
#pragma once

#include <atomic>
#include <cstdint>
#include <vector>

#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/raft/core.h"

namespace kv {

// A summary of this member for metrics, health checks and Status.
struct ReplicaStatus {
  raft::CoreStatus core;  // Role, term, leader, membership.
  Index commit = 0;
  Position applied;
  Position last;           // The last entry of the log.
  Index stable_index = 0;  // The log is durable through here.
  uint64_t log_entries = 0;
  uint64_t log_bytes = 0;                            // The log in memory,
  uint64_t log_buffer_bytes = 0;                     // and the buffers of its database.
  uint64_t inflight_bytes = 0;                       // Proposals that are not answered yet: bytes,
  uint64_t proposals_pending = 0;                    // and number.
  absl::Duration leaderless = absl::ZeroDuration();  // Time without a leader; 0 if there is one.
  std::vector<raft::FollowerStatus> followers;       // Empty unless leader. At most one tick old.
  Index followers_commit = 0;                        // The commit index at that time.
};

class StatusBoard {
 public:
  StatusBoard(const raft::Core& core, absl::Duration now);

  void PublishCore(const raft::CoreStatus& core, absl::Duration now);
  void PublishLog(const raft::Core& core);
  void PublishFollowers(const raft::Core& core);

  ReplicaStatus Get() const;  // Only the fields that come from the core.
  // The last committed index that `member` has acknowledged to this leader; 0 on a follower.
  Index AcknowledgedBy(MemberId member) const;
  Term term() const { return term_.load(std::memory_order_relaxed); }
  MemberId leader() const { return leader_.load(std::memory_order_relaxed); }
  absl::Duration leaderless(absl::Duration now) const;

 private:
  std::atomic<Term> term_ = 0;
  std::atomic<MemberId> leader_ = 0;
  std::atomic<int64_t> leaderless_since_;  // Uptime in nanoseconds; -1: there is a leader.
  mutable Mutex mutex_;
  ReplicaStatus status_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
