// The interface to threads, the clock and random numbers.
//
// ThreadRuntime implements it for production. The simulation runs all tasks from one queue in
// virtual time. For that reason, no other code in server/raft, server/replica, server/kv and
// server/cluster may read a clock or draw random numbers.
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

// An event loop: a queue of tasks that run one at a time, in the order posted.
//
// A component with mutable state owns a loop and annotates the state ABSL_GUARDED_BY(loop_), which
// clang checks. Declare the loop as the last member, so that it is destroyed first, together with
// its queued tasks.
class ABSL_LOCKABLE Loop {
 public:
  using Task = absl::AnyInvocable<void() &&>;
  using Beat = std::function<void()>;
  virtual ~Loop() = default;  // Calls Stop.
  // Waits for the running task, then drops all queued tasks and all that are posted later. If a
  // running task may still post to this loop, call Stop before you destroy the loop. Must not be
  // called from a task of this loop. A second call does nothing.
  virtual void Stop() = 0;
  virtual void Post(Task task) = 0;
  virtual void PostAfter(absl::Duration delay, Task task) = 0;
  virtual void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() = 0;
};

class Runtime {
 public:
  virtual ~Runtime() = default;
  // Monotonic, and goes on while the machine is suspended. No decision depends on wall time.
  virtual absl::Duration Uptime() = 0;
  virtual uint64_t Random() = 0;
  // Whether nimble, urgent and front loops may poll before they sleep (busy_poll.h).
  virtual bool busy_poll() const { return false; }
  std::unique_ptr<Loop> NewLoop(std::string_view name) { return NewLoop(name, nullptr); }
  // `beat` is called on the loop after each batch of queued tasks. So tasks can collect work, and
  // the beat does all of it at once. May be null.
  virtual std::unique_ptr<Loop> NewLoop(std::string_view name, Loop::Beat beat) = 0;
  // The same for tasks that never block. Other threads may run the loop, one at a time (turn.h).
  // But only its own thread runs the tasks of PostAfter, so those may take long.
  virtual std::unique_ptr<Loop> NewNimbleLoop(std::string_view name, Loop::Beat beat) {
    return NewLoop(name, std::move(beat));
  }
  // The same for a loop that others wait for. It may poll.
  virtual std::unique_ptr<Loop> NewUrgentLoop(std::string_view name, Loop::Beat beat) {
    return NewLoop(name, std::move(beat));
  }
  // A thread pool: tasks run in parallel and in any order. AssertCurrent() checks nothing.
  virtual std::unique_ptr<Loop> NewUnorderedLoop(std::string_view name, int threads) = 0;
};

}  // namespace kv
