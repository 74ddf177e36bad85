// The production event loop: a single thread that waits for sockets, tasks and timers.
//
// Each iteration runs the callbacks of ready sockets, then all queued tasks, then expired timers,
// and finally LoopOptions::after_batch. This order lets a member that was starved of CPU handle its
// peers' messages before its election timeout. Posting to an awake loop needs no system call.
//
// Inline execution: waking a thread takes at least 30 µs. To avoid that, when a loop posts to a
// sleeping loop and both have `runs_inline` set, the posting thread runs the target's tasks itself
// for up to 2 ms. Timers and socket callbacks always run on the loop's own thread.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string_view>
#include <thread>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/poller.h"
#include "base/runtime/runtime.h"

namespace kv {

class ABSL_LOCKABLE EventLoop final : public Loop {
 public:
  // `name` is the thread's name, cut to 15 characters.
  EventLoop(std::string_view name, LoopOptions options);
  ~EventLoop() override { Stop(); }

  void Stop() override;
  void Post(Task task) override;
  void PostAfter(absl::Duration delay, Task task) override;
  void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() override;
  bool IsCurrent() const;  // Whether the calling thread runs this loop.

  // Calls `on_ready` on this loop when epoll reports one of `events` for `socket`. Thread-safe.
  // Returns null if the loop has stopped.
  [[nodiscard]] std::unique_ptr<SocketWatch> Watch(int socket, uint32_t events,
                                                   Poller::Ready on_ready) {
    return poller_->Watch(socket, events, std::move(on_ready));
  }
  // Edge-triggered: calls `on_ready` once initially, and then whenever `socket` receives data,
  // becomes writable again or is closed.
  [[nodiscard]] std::unique_ptr<SocketWatch> Watch(int socket, std::function<void()> on_ready);

  // The next three functions may only be called from this loop.
  // Whether this loop is currently running inline, on another loop's thread.
  bool IsInline() const { return inline_until_.has_value(); }
  // Whether an inline run has used up its time. If so, the caller should defer further work with
  // PostAfter.
  bool MustYield() const { return IsInline() && Clock::now() >= *inline_until_; }
  void SkipPoll() { skips_poll_ = true; }  // Skips busy polling before the next sleep.

 private:
  using Clock = std::chrono::steady_clock;
  // Holds the mutex that a thread must lock to run this loop. Other loops keep shared pointers to
  // the Runner, so it may outlive the loop.
  struct Runner {
    std::mutex mutex;
    EventLoop* loop = nullptr;  // Null after Stop.
    std::shared_ptr<Poller> poller;
  };

  void Run();
  int PrepareToSleep();  // Returns the timeout for Poller::Wait, in milliseconds.
  bool RunTasks();       // Returns whether any task or timer was ready to run.
  void RunInlineTargets();
  void RunInline();

  const LoopOptions options_;
  const std::shared_ptr<Poller> poller_ = std::make_shared<Poller>();
  const std::shared_ptr<Runner> runner_ = std::make_shared<Runner>();

  Mutex mutex_;
  std::atomic<bool> closed_ = false;  // Only written while holding `mutex_`.
  // Whether the loop's thread is asleep and needs a signal to wake up.
  bool asleep_ ABSL_GUARDED_BY(mutex_) = false;
  std::deque<Task> tasks_ ABSL_GUARDED_BY(mutex_);
  std::multimap<Clock::time_point, Task> timers_ ABSL_GUARDED_BY(mutex_);

  // Only the thread that holds the mutex of `runner_` uses the next four fields.
  std::deque<Task> batch_;
  std::optional<Clock::time_point> inline_until_;
  bool skips_poll_ = false;
  std::vector<std::shared_ptr<Runner>> inline_targets_;  // Sleeping loops to run on this thread.

  std::thread thread_;
};

// Downcasts a loop created by ThreadRuntime::NewLoop. Aborts for others, such as simulated loops.
EventLoop& AsEventLoop(Loop& loop);

}  // namespace kv
