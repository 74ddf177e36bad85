// Linearizable reads: by a round of heartbeats (Reads), or at once by the leader lease.
#pragma once

#include <atomic>
#include <map>
#include <vector>

#include "server/replica/peer_directory.h"
#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"

namespace kv {

// Pending ReadIndex reads. A read succeeds when the leader has confirmed its commit index in a
// round that began after the read, and this member has applied that index. Runs on the raft loop.
// The destructor answers all reads with kStopped.
class Reads {
 public:
  struct Read {
    absl::Duration deadline;
    Completion<ReadResult> completion;
    bool awaits_apply = true;  // If false, the read succeeds when the index is confirmed.
  };

  Reads(const ReplicaMetrics& metrics, RaftLoop& loop, raft::Core& core)
      : metrics_(metrics), loop_(loop), core_(core) {}

  void Add(Read read) { gathered_.reads.push_back(std::move(read)); }
  void StartRound();  // Starts one round for all reads that were added since the last round.
  void OnGranted(const raft::ReadGrant& grant);
  void OnDropped(raft::ReadId id);  // Pauses the rounds until Resume or OnTick.
  void OnApplied();
  void OnTick();  // Fails the reads whose deadline has passed.
  void Resume() { paused_ = false; }
  bool AwaitsApply() const { return !granted_.empty(); }

 private:
  struct Round {
    std::vector<Read> reads;
    absl::Duration started_at = absl::InfiniteDuration();
    absl::Duration granted_at = absl::InfiniteDuration();

    Phases PhasesUntil(absl::Duration now) const;
  };
  void Succeed(Round& round);

  const ReplicaMetrics& metrics_;
  RaftLoop& loop_;
  raft::Core& core_;
  Round gathered_;
  std::map<raft::ReadId, Round> confirming_;
  std::multimap<Index, Round> granted_;  // The key is the index that must be applied first.
  raft::ReadId next_id_ = 1;
  bool paused_ = false;
};

// The core's leader lease, for other threads: until it ends, no other member can be leader.
class LeaderLease {
 public:
  // The longest lease that is safe with these voters (raft::Core::SetLeaderLease).
  static absl::Duration LengthFor(const raft::Members& members, const PeerDirectory& peers);

  // Copies the core's lease and commit index. Call it before sending Output::messages. They may
  // start an election or announce a commit, and the old values would then allow a stale read.
  void Publish(const raft::Core& core);
  // Whether a read of the state at index `applied` is linearizable now. Thread-safe.
  bool AllowsRead(Index applied, Runtime& clock) const;

 private:
  std::atomic<raft::Time> end_ = 0;  // The end of the lease, or 0 if there is none.
  std::atomic<Index> commit_ = 0;    // At least the highest commit index that was sent to anyone.
};

}  // namespace kv
