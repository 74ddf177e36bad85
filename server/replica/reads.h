// Linearizable reads with the ReadIndex protocol.
#pragma once

#include <map>
#include <string_view>
#include <vector>

#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"
#include "server/replica/result.h"

namespace kv {

// Tracks pending reads. A read succeeds once the leader has confirmed its commit index with a
// heartbeat round that started after the read arrived, and this member has applied that index. Runs
// on the raft loop. The destructor fails all pending reads with kStopped.
class Reads {
 public:
  struct Read {
    absl::Duration deadline;
    Completion<ReadResult> completion;
    bool awaits_apply = true;   // If false, the read succeeds as soon as the index is confirmed.
    std::string_view key = {};  // See Replica::Read.
  };

  Reads(const ReplicaMetrics& metrics, const StateMachine& machine, RaftLoop& loop,
        raft::Core& core)
      : metrics_(metrics), machine_(machine), loop_(loop), core_(core) {}

  void Add(Read read) { next_round_.reads.push_back(std::move(read)); }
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
  const StateMachine& machine_;
  RaftLoop& loop_;
  raft::Core& core_;
  Round next_round_;
  std::map<raft::ReadId, Round> confirming_;
  std::multimap<Index, Round> granted_;  // The key is the index that must be applied first.
  raft::ReadId next_id_ = 1;
  bool paused_ = false;
};

}  // namespace kv
