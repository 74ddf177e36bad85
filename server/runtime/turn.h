// Lets a thread run another loop itself instead of waking the thread of that loop, which takes 30
// µs and more each time.
//
// A thread that has a Turn collects the loops to which it posts, and wakes none of them. At the end
// of the turn it runs their queued tasks itself, unless their own threads are awake. So a request
// that waits for nothing else passes through several loops on one thread, and so does its response.
// Under load the threads of the loops are awake, and each does its own work.
#pragma once

#include <atomic>
#include <memory>
#include <mutex>
#include <thread>
#include <vector>

namespace kv {

// A loop whose tasks never block.
class NimbleLoop {
 public:
  virtual ~NimbleLoop() = default;
  // Runs queued tasks on the calling thread if the loop's own thread sleeps, but only a bounded
  // amount, because the caller may be the raft loop. The loop's own thread runs the rest soon.
  virtual void RunOrWake() = 0;
  virtual void Wake() = 0;
};

// Held by the thread that runs a loop. The loop's own thread comes first.
class LoopMutex {
 public:
  void Lock();     // For the loop's own thread.
  bool TryLock();  // For all others.
  void Unlock();
  bool is_mine() const { return owner_.load(std::memory_order_relaxed) == Self(); }

 private:
  static std::thread::id Self() { return std::this_thread::get_id(); }

  std::mutex mutex_;
  std::atomic<bool> wanted_ = false;  // The loop's own thread waits for it.
  std::atomic<std::thread::id> owner_;
};

// While a thread has several turns, the first one counts.
class Turn {
 public:
  Turn();
  ~Turn();
  Turn(const Turn&) = delete;
  Turn& operator=(const Turn&) = delete;

  // Runs or wakes the loops to which this thread has posted.
  void Finish();

  // Something was posted to `loop`. Returns false if this thread has no turn: wake the loop.
  static bool Owe(const std::shared_ptr<NimbleLoop>& loop);

 private:
  const bool first_;
  std::vector<std::shared_ptr<NimbleLoop>> owed_;
};

}  // namespace kv
