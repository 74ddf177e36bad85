// The progress of another loop (log or apply), as seen by the raft loop.
//
// The raft loop reads it whenever it runs, and is woken by progress only if it asked for that. So a
// follower's raft loop does not wake up each time its disk or machine advances.
#pragma once

#include <atomic>
#include <cstdint>

namespace kv {

class LoopProgress {
 public:
  // Publishes a new write id or applied index. Returns true if the caller must wake the raft loop.
  bool Advance(uint64_t point) {
    point_.store(point);
    return awaited_.load() && awaited_.exchange(false);
  }

  uint64_t Get() const { return point_.load(); }
  // Called by the raft loop before it sleeps: `wake` says whether the next progress wakes it.
  // Returns true if there already is progress past `seen`, which Advance may not have reported. No
  // wake-up is lost, because both functions store before they load (seq_cst).
  bool WakeOnAdvance(bool wake, uint64_t seen) {
    awaited_.store(wake);
    return wake && point_.load() > seen;
  }

 private:
  std::atomic<uint64_t> point_ = 0;
  std::atomic<bool> awaited_ = false;
};

}  // namespace kv
