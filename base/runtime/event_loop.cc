#include "base/runtime/event_loop.h"

#include <pthread.h>

#include <algorithm>
#include <climits>
#include <iterator>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/runtime/signal_stack.h"

namespace kv {
namespace {

// How long a thread may run another loop's tasks. Kept short, since its own loop has to wait.
constexpr std::chrono::milliseconds kInlineTimeout{2};
constexpr absl::Duration kDelayMax = absl::Hours(1'000'000);  // More could overflow the clock.

thread_local EventLoop* current_loop = nullptr;

}  // namespace

EventLoop::EventLoop(std::string_view name, LoopOptions options) : options_(std::move(options)) {
  runner_->loop = this;
  runner_->poller = poller_;
  thread_ = std::thread([this] { Run(); });
  pthread_setname_np(thread_.native_handle(), std::string(name.substr(0, 15)).c_str());
}

void EventLoop::Stop() {
  KV_CHECK(!IsCurrent(), "a loop cannot stop itself");
  {
    MutexLock lock(mutex_);
    closed_ = true;
  }
  poller_->Signal();
  if (thread_.joinable()) thread_.join();
  {
    const std::lock_guard running(runner_->mutex);
    runner_->loop = nullptr;
  }
  poller_->Close();
  // The tasks are destroyed after the mutex is released, because their destructors may post.
  std::deque<Task> tasks;
  std::multimap<Clock::time_point, Task> timers;
  MutexLock lock(mutex_);
  tasks.swap(tasks_);
  timers.swap(timers_);
}

// Post and PostAfter signal the poller after unlocking, when the task may already have run and the
// loop may have been destroyed. They therefore reach the poller through a copied shared_ptr.
void EventLoop::Post(Task task) {
  EventLoop* const poster = current_loop;
  // Whether the posting thread will run the task itself, to save waking this loop's thread. Both
  // loops must allow that, and inline runs don't nest.
  const bool runs_here = options_.runs_inline && poster != nullptr &&
                         poster->options_.runs_inline && !poster->IsInline();
  std::shared_ptr<Runner> runner;
  {
    MutexLock lock(mutex_);
    if (closed_) return;
    tasks_.push_back(std::move(task));
    if (!asleep_ || IsCurrent()) return;
    asleep_ = runs_here;  // The thread keeps sleeping if the poster runs the task inline.
    runner = runner_;
  }
  if (!runs_here) return runner->poller->Signal();
  auto& targets = poster->inline_targets_;
  if (std::ranges::find(targets, runner) == targets.end()) targets.push_back(std::move(runner));
}

void EventLoop::PostAfter(absl::Duration delay, Task task) {
  const Clock::time_point due =
      Clock::now() + absl::ToChronoNanoseconds(std::clamp(delay, absl::ZeroDuration(), kDelayMax));
  std::shared_ptr<Poller> poller;
  {
    MutexLock lock(mutex_);
    if (closed_) return;
    const auto added = timers_.emplace(due, std::move(task));
    // Wake the thread only if it is asleep and this timer is due before all others.
    if (added != timers_.begin() || !asleep_) return;
    asleep_ = false;
    poller = poller_;
  }
  poller->Signal();
}

bool EventLoop::IsCurrent() const { return current_loop == this; }

void EventLoop::AssertCurrent() const { KV_CHECK(IsCurrent(), "called from outside its loop"); }

std::unique_ptr<SocketWatch> EventLoop::Watch(int socket, std::function<void()> on_ready) {
  return Watch(socket, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET,
               [on_ready = std::move(on_ready)](uint32_t) { on_ready(); });
}

void EventLoop::Run() {
  SignalStack signal_stack;
  current_loop = this;
  bool may_poll = false;
  while (!closed_) {
    poller_->Wait(PrepareToSleep(), may_poll);
    {
      MutexLock lock(mutex_);
      asleep_ = false;
    }
    const std::lock_guard running(runner_->mutex);
    const bool had_events = poller_->Dispatch();
    RunInlineTargets();  // Run what the socket callbacks posted to other loops, without delay.
    const bool had_tasks = RunTasks();
    if ((had_events || had_tasks) && options_.after_batch && !closed_) options_.after_batch();
    RunInlineTargets();
    may_poll = options_.polls && !skips_poll_;
    skips_poll_ = false;
  }
}

int EventLoop::PrepareToSleep() {
  MutexLock lock(mutex_);
  if (closed_ || !tasks_.empty()) return 0;
  int64_t timeout = -1;
  if (!timers_.empty()) {
    const Clock::duration until_due = timers_.begin()->first - Clock::now();
    timeout = std::clamp<int64_t>(std::chrono::ceil<std::chrono::milliseconds>(until_due).count(),
                                  0, INT_MAX);
  }
  asleep_ = timeout != 0;
  return static_cast<int>(timeout);
}

bool EventLoop::RunTasks() {
  {
    MutexLock lock(mutex_);
    batch_.swap(tasks_);
    // Add the expired timers, which only run on the loop's own thread.
    if (!IsInline() && !timers_.empty()) {
      const auto end = timers_.upper_bound(Clock::now());
      for (auto due = timers_.begin(); due != end; due = timers_.erase(due)) {
        batch_.push_back(std::move(due->second));
      }
    }
  }
  const bool any = !batch_.empty();
  while (!batch_.empty() && !closed_ && !MustYield()) {
    std::move(batch_.front())();
    batch_.pop_front();
  }
  if (!batch_.empty()) {  // Put the tasks that did not run back at the front of the queue.
    MutexLock lock(mutex_);
    std::ranges::move(tasks_, std::back_inserter(batch_));
    tasks_ = std::exchange(batch_, {});
  }
  return any;
}

// Runs the tasks that this loop has posted to sleeping loops. If another thread is already running
// one of those loops, this wakes that loop's own thread instead.
void EventLoop::RunInlineTargets() {
  for (const std::shared_ptr<Runner>& target : inline_targets_) {
    const std::unique_lock running(target->mutex, std::try_to_lock);
    if (!running) {
      target->poller->Signal();
    } else if (target->loop != nullptr) {
      target->loop->RunInline();
    }
  }
  inline_targets_.clear();
}

void EventLoop::RunInline() {
  // Run tasks only while the loop's own thread sleeps. Once awake, that thread takes over.
  const auto has_inline_work = [this] {
    MutexLock lock(mutex_);
    return asleep_ && !closed_ && !tasks_.empty();
  };
  EventLoop* const calling_loop = std::exchange(current_loop, this);
  inline_until_ = Clock::now() + kInlineTimeout;
  while (has_inline_work()) {
    if (MustYield()) {
      poller_->Signal();
      break;
    }
    if (RunTasks() && options_.after_batch && !closed_) options_.after_batch();
  }
  inline_until_.reset();
  current_loop = calling_loop;
}

EventLoop& AsEventLoop(Loop& loop) {
  auto* const event_loop = dynamic_cast<EventLoop*>(&loop);
  KV_CHECK(event_loop != nullptr, "the loop cannot wait for sockets");
  return *event_loop;
}

}  // namespace kv
