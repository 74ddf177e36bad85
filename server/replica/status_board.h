// The state of a Replica as other threads see it. The raft loop publishes it; any thread reads it.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <vector>

#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/raft/core.h"
#include "server/replica/health_stats.h"

namespace kv {

// A summary of this member for metrics, health checks and Status.
struct ReplicaStatus {
  raft::CoreStatus core;
  Index commit = 0;
  Position applied;
  Position last;
  Index stable_index = 0;  // The log is durable through this index.
  uint64_t log_entries = 0;
  uint64_t log_bytes = 0;         // The size of the log in memory.
  uint64_t log_buffer_bytes = 0;  // The write buffers of the log's database.
  uint64_t inflight_bytes = 0;    // The size of the pending proposals.
  uint64_t proposals_pending = 0;
  absl::Duration leaderless = absl::ZeroDuration();  // Time without a leader; 0 if there is one.
  std::vector<raft::FollowerStatus> followers;       // The leader's view, at most one tick old.
  Index followers_commit = 0;                        // The commit index when `followers` was taken.
  // Pointers, so that copying the status is cheap. Each is null until its first value is published.
  std::shared_ptr<const ClusterHealthStats> health_stats;
  std::shared_ptr<const LeaderTransfer> last_transfer;
};

class StatusBoard {
 public:
  StatusBoard(const raft::Core& core, absl::Duration now);

  void PublishCore(const raft::CoreStatus& core, absl::Duration now);
  void PublishLog(const raft::Core& core);
  void PublishFollowers(const raft::Core& core);
  void PublishHealthStats(ClusterHealthStats health_stats);
  void PublishTransfer(LeaderTransfer transfer);
  void PublishClockOrigin(absl::Time origin);                   // The cluster time at uptime 0.
  void PublishDisk(DiskSpace disk);                             // Any thread may call it.
  void PublishFullStandby(bool full) { full_standby_ = full; }  // Any thread may call it.

  bool full_standby() const { return full_standby_; }
  std::optional<DiskSpace> disk() const;
  ReplicaStatus Get() const;  // Returns the published fields. Replica::Status adds the others.
  // The last committed index that `member` has acknowledged to this leader; 0 on a follower.
  Index AcknowledgedBy(MemberId member) const;
  Term term() const { return term_.load(std::memory_order_relaxed); }
  MemberId leader() const { return leader_.load(std::memory_order_relaxed); }
  absl::Duration leaderless(absl::Duration now) const;
  std::optional<absl::Time> ClusterTime(absl::Duration now) const;

 private:
  static constexpr int64_t kNoOrigin = INT64_MIN;

  std::atomic<int64_t> clock_origin_ = kNoOrigin;  // In Unix microseconds.
  std::atomic<Term> term_ = 0;
  std::atomic<MemberId> leader_ = 0;
  // The uptime in nanoseconds when the leader was lost, or -1 while there is a leader.
  std::atomic<int64_t> leaderless_since_;
  std::atomic<bool> full_standby_ = false;
  mutable Mutex mutex_;
  ReplicaStatus status_ ABSL_GUARDED_BY(mutex_);
  std::optional<DiskSpace> disk_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
