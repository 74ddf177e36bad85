// The interface to threads, the clock and random numbers.
//
// ThreadRuntime is the production implementation, while the simulation runs all tasks from a single
// queue in virtual time. To keep simulations deterministic, the code they run (such as server/raft,
// server/replica and server/kv) must not get time or random numbers from anywhere else.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/time/time.h"

namespace kv {

// Runs tasks on other threads. Thread-safe.
//
// Declare an executor as the last member of its owner, so that it is destroyed first, together with
// its queued tasks.
class Executor {
 public:
  using Task = absl::AnyInvocable<void() &&>;
  virtual ~Executor() = default;  // Calls Stop.
  // Waits for running tasks to finish, and drops queued tasks and any posted later. Call it before
  // destroying the executor if a running task may still post to it. Idempotent, but must not be
  // called from one of the executor's own tasks.
  virtual void Stop() = 0;
  virtual void Post(Task task) = 0;
  virtual void PostAfter(absl::Duration delay, Task task) = 0;
};

// An executor whose tasks run one at a time, in the order posted: an event loop or a sequence.
//
// A component with mutable state owns a loop and annotates that state with ABSL_GUARDED_BY(*loop_),
// so that clang checks every access.
class ABSL_LOCKABLE Loop : public Executor {
 public:
  virtual void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() = 0;
  // The first half of LoopHandle::Dispatch. Either posts `task` and returns null, or reserves the
  // idle loop and returns a task that runs it. The caller must then run that at once.
  [[nodiscard]] virtual Task PostOrReserve(Task task) {
    Post(std::move(task));
    return nullptr;
  }
};

struct LoopOptions {
  // Called on the loop after each batch of tasks, so that tasks can accumulate work for this hook
  // to process in one go.
  std::function<void()> after_batch = nullptr;
  // Whether the thread may busy-poll briefly before it sleeps (see busy_poll.h).
  bool polls = false;
  // Lets other loops with this option run this loop's tasks on their own threads, one thread at a
  // time (see event_loop.h). Only for loops that never block.
  bool runs_inline = false;
};

class Runtime {
 public:
  virtual ~Runtime() = default;
  // Returns the time of a monotonic clock that also runs while the host is suspended. Use it for
  // all timeouts; only the expiry of tokens and certificates depends on the wall clock.
  virtual absl::Duration Uptime() = 0;
  // Like Uptime, but from a clock that a time daemon can't speed up or slow down (slew). Use it for
  // promises about real time, such as a lease's TTL. Timers follow the slewed clock and may fire
  // early by this one, so read it again when they do. Don't compare its values with Uptime's.
  virtual absl::Duration UnslewedUptime() { return Uptime(); }
  virtual uint64_t Random() = 0;
  // Returns how often the calling thread has blocked so far, usually on the disk. Use it only to
  // decide how many reads to run in parallel. Costs a system call.
  virtual uint64_t ThreadSleeps() { return 0; }

  // Returns an event loop with its own thread. Use it for sockets and for latency-critical work.
  virtual std::unique_ptr<Loop> NewLoop(std::string_view name, LoopOptions options) = 0;
  std::unique_ptr<Loop> NewLoop(std::string_view name) { return NewLoop(name, {}); }

  // Sequences and work queues borrow threads from a shared pool while they have tasks. Their tasks
  // may block without delaying other executors. The runtime must outlive them.
  //
  // A sequence runs its tasks one at a time, in order.
  virtual std::unique_ptr<Loop> NewSequence(std::string_view name) { return NewLoop(name); }
  // A work queue runs up to `threads_max` tasks at a time, in any order.
  virtual std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads_max) = 0;
};

}  // namespace kv
