// The interface to threads, the clock and random numbers.
//
// ThreadRuntime implements it for production. The simulation runs all tasks from one queue in
// virtual time. For that reason, no other code in the folders raft, replica, kv, watch and
// cluster may read a clock or draw random numbers.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>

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
  // Waits for the running tasks, and drops all queued tasks and all that are posted later. If a
  // running task may still post to this executor, call Stop before you destroy it. Must not be
  // called from one of its tasks. A second call does nothing.
  virtual void Stop() = 0;
  virtual void Post(Task task) = 0;
  virtual void PostAfter(absl::Duration delay, Task task) = 0;
};

// An executor whose tasks run one at a time, in the order posted: an event loop or a sequence.
//
// A component with mutable state owns one, and annotates the state ABSL_GUARDED_BY(*loop_), which
// clang checks.
class ABSL_LOCKABLE Loop : public Executor {
 public:
  virtual void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() = 0;
};

struct LoopOptions {
  // Called on the loop after each batch of tasks. So the tasks can collect work, and this hook does
  // all of it at once.
  std::function<void()> after_batch = nullptr;
  // The thread may poll for a moment before it sleeps (busy_poll.h).
  bool polls = false;
  // Other loops with this option may run the tasks on their threads, one thread at a time
  // (event_loop.h). Set it only if the loop never blocks.
  bool runs_inline = false;
};

class Runtime {
 public:
  virtual ~Runtime() = default;
  // Returns the time of a monotonic clock that also runs while the host is suspended. Only tokens
  // and certificates expire by the wall clock.
  virtual absl::Duration Uptime() = 0;
  virtual uint64_t Random() = 0;

  // Returns an event loop with its own thread. Use it for sockets and for latency-critical work.
  virtual std::unique_ptr<Loop> NewLoop(std::string_view name, LoopOptions options) = 0;
  std::unique_ptr<Loop> NewLoop(std::string_view name) { return NewLoop(name, {}); }

  // Sequences and work queues use the threads of a shared pool while they have tasks. Their tasks
  // may block, which delays no other executor. The runtime must outlive them.
  //
  // A sequence runs its tasks one at a time, in order.
  virtual std::unique_ptr<Loop> NewSequence(std::string_view name) { return NewLoop(name); }
  // A work queue runs up to `threads_max` tasks at a time, in any order.
  virtual std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads_max) = 0;
};

}  // namespace kv
