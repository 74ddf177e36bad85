// The progress of another loop (log or apply), as seen by the raft loop.
//
// The raft loop reads this value whenever it runs anyway, and a change wakes it only if it has
// asked for that. This saves a follower one wake-up for every sync and every applied batch.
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
  // The raft loop calls this before it sleeps. `wake` says whether the next Advance should wake it.
  // Returns true if `wake` is set and progress has already passed `seen`, so the loop must run
  // again. No wake-up is lost, because both functions store before they load (seq_cst).
  bool WakeOnAdvance(bool wake, uint64_t seen) {
    awaited_.store(wake);
    return wake && point_.load() > seen;
  }

 private:
  std::atomic<uint64_t> point_ = 0;
  std::atomic<bool> awaited_ = false;
};

}  // namespace kv
