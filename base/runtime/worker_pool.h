// The thread pool behind all sequences and work queues of a ThreadRuntime.
//
// The pool starts a new thread whenever none is idle, so one queue never waits for another, even if
// that one is stuck on a hung disk. The thread count is bounded by the sum of the queues' limits.
// Threads exit after a few idle seconds.
#pragma once

#include <condition_variable>
#include <deque>
#include <list>
#include <memory>
#include <string_view>
#include <thread>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/runtime.h"

namespace kv {

// The pool is thread-safe, and must outlive its queues.
class WorkerPool {
 public:
  // `timers` runs the timers of all queues. A timer only moves a task into its queue.
  explicit WorkerPool(std::unique_ptr<Loop> timers) : timers_(std::move(timers)) {}
  ~WorkerPool();

  // Returns a queue that runs up to `threads_max` tasks at a time, in order if `threads_max` is 1.
  std::unique_ptr<Loop> NewQueue(std::string_view name, int threads_max);

 private:
  class Queue;
  struct Worker {
    std::thread thread;
    std::condition_variable wake;
  };
  using Workers = std::list<Worker>;

  void Run(Executor::Task job);  // Runs `job` on an idle thread, or else on a new one.
  void Work(Workers::iterator self);
  bool AwaitJob(Worker& self) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const std::unique_ptr<Loop> timers_;
  Mutex mutex_;
  std::condition_variable worker_exited_;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  std::deque<Executor::Task> jobs_ ABSL_GUARDED_BY(mutex_);
  Workers workers_ ABSL_GUARDED_BY(mutex_);
  // A stack: the most recently idle worker gets the next job, so surplus workers time out and exit.
  std::vector<Worker*> idle_ ABSL_GUARDED_BY(mutex_);
  // The thread of the last worker that exited. The next one to exit, or the destructor, joins it.
  std::thread exited_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
