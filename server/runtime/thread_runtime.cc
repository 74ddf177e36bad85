#include "server/runtime/thread_runtime.h"

#include <pthread.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <climits>
#include <condition_variable>
#include <deque>
#include <map>
#include <mutex>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/descriptor.h"
#include "base/mutex.h"
#include "server/runtime/busy_poll.h"
#include "server/runtime/turn.h"

namespace kv {
namespace {

using Clock = std::chrono::steady_clock;
using Task = Loop::Task;

struct Timer {
  Clock::time_point due;
  uint64_t sequence = 0;  // Timers for the same time run in the order posted.
  Task task;
};
// Orders a heap with the earliest timer first.
bool Later(const Timer& a, const Timer& b) {
  return a.due != b.due ? a.due > b.due : a.sequence > b.sequence;
}

// An ordered loop sleeps here. It waits for the sockets that it watches, and for a signal from
// other threads.
class Poller : public std::enable_shared_from_this<Poller> {
 public:
  explicit Poller(bool busy_poll)
      : epoll_(epoll_create1(EPOLL_CLOEXEC)),
        signal_(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)),
        busy_poll_(busy_poll) {
    epoll_event event{.events = EPOLLIN | EPOLLET, .data = {.u64 = kSignal}};
    KV_CHECK(epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, signal_.get(), &event) == 0,
             "cannot create an epoll instance: too many open files (ulimit -n)");
  }

  // Any thread.
  std::shared_ptr<void> Watch(int socket, std::function<void()> ready) {
    uint64_t id = 0;
    {
      MutexLock lock(mutex_);
      if (closed_) return nullptr;
      id = ++last_id_;
      watched_.emplace(id, std::make_shared<const std::function<void()>>(std::move(ready)));
      watches_sockets_.store(true, std::memory_order_relaxed);
    }
    epoll_event event{.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, .data = {.u64 = id}};
    epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, socket, &event);
    return {nullptr, [self = shared_from_this(), id, socket](void*) { self->End(id, socket); }};
  }
  void Signal() {
    const uint64_t one = 1;
    // epoll reports each write (EPOLLET), so the counter is never read. It cannot overflow.
    [[maybe_unused]] const ssize_t written = write(signal_.get(), &one, sizeof one);
  }
  void Close() {
    std::map<uint64_t, Ready> dropped;  // Destroyed without the mutex, because End needs it.
    MutexLock lock(mutex_);
    closed_ = true;
    watched_.swap(dropped);
  }

  // Only the loop's thread. Sleeps until a signal, a change of a socket, or the timeout in
  // milliseconds; -1 is none.
  void Sleep(int timeout) {
    const int count = busy_poll_.Wait(epoll_.get(), events_, timeout);
    MutexLock lock(mutex_);
    for (int i = 0; i < count; ++i) {
      const uint64_t id = events_[static_cast<size_t>(i)].data.u64;  // epoll_event is packed.
      const auto found = watched_.find(id);
      if (found != watched_.end()) ready_.push_back(found->second);
    }
    fresh_ = true;
  }
  // Calls `ready` for each socket that has changed.
  void RunReady() {
    if (!std::exchange(fresh_, false) && watches_sockets_.load(std::memory_order_relaxed)) {
      Sleep(0);
      fresh_ = false;
    }
    for (Ready& ready : ready_) {
      (*ready)();
      ready = nullptr;
    }
    ready_.clear();
  }
  bool has_ready() const { return !ready_.empty(); }

 private:
  using Ready = std::shared_ptr<const std::function<void()>>;
  static constexpr uint64_t kSignal = 0;

  void End(uint64_t id, int socket) {
    Ready dropped;
    epoll_ctl(epoll_.get(), EPOLL_CTL_DEL, socket, nullptr);
    MutexLock lock(mutex_);
    const auto found = watched_.find(id);
    if (found == watched_.end()) return;
    dropped = std::move(found->second);
    watched_.erase(found);
  }

  const Descriptor epoll_;
  const Descriptor signal_;
  BusyPoll busy_poll_;
  std::atomic<bool> watches_sockets_ = false;  // Never false again.

  Mutex mutex_;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t last_id_ ABSL_GUARDED_BY(mutex_) = kSignal;
  std::map<uint64_t, Ready> watched_ ABSL_GUARDED_BY(mutex_);

  // Of the loop's thread.
  std::array<epoll_event, 64> events_{};
  std::vector<Ready> ready_;
  bool fresh_ = false;  // The loop has slept since the last RunReady.
};

// The tasks and timers of one loop. Thread-safe.
class Queue {
 public:
  // With a poller, there is one thread, which sleeps on it.
  explicit Queue(Poller* poller) : poller_(poller) {}

  // `wakes`: also wakes a thread that sleeps.
  void Post(Task task, bool wakes = true) {
    {
      MutexLock lock(mutex_);
      if (closed_) {
        wakes = false;
      } else {
        tasks_.push_back(std::move(task));
        wakes = wakes && MustWakeOne();
      }
    }
    if (wakes) WakeOne();
  }
  void Wake() {
    bool wakes = false;
    {
      MutexLock lock(mutex_);
      wakes = MustWakeOne();
    }
    if (wakes) WakeOne();
  }
  bool has_tasks() {
    MutexLock lock(mutex_);
    return !tasks_.empty();
  }

  void PostAfter(absl::Duration delay, Task task) {
    Clock::time_point due = Clock::now() + absl::ToChronoNanoseconds(delay);
    bool first = false;
    {
      MutexLock lock(mutex_);
      if (!closed_) {
        uint64_t sequence = ++sequence_;
        timers_.push_back({due, sequence, std::move(task)});
        std::push_heap(timers_.begin(), timers_.end(), Later);
        first = timers_.front().sequence == sequence && sleepers_ > 0;
      }
    }
    if (first) WakeOne();
  }

  // Sleeps until Take may find something, or a socket of the poller has changed.
  void Await() {
    MutexLock lock(mutex_);
    while (!closed_ && tasks_.empty() && (timers_.empty() || timers_.front().due > Clock::now())) {
      ++sleepers_;
      if (poller_ != nullptr) {
        const int timeout = TimeUntilNextTimer();
        mutex_.unlock();
        poller_->Sleep(timeout);
        mutex_.lock();
      } else if (timers_.empty()) {
        mutex_.Await(wake_);
      } else {
        mutex_.AwaitUntil(wake_, timers_.front().due);
      }
      --sleepers_;
      // A thread may also wake without a notification. Then `waking_` is too low, which costs at
      // worst one notification too many.
      if (waking_ > 0) --waking_;
      if (poller_ != nullptr && poller_->has_ready()) return;
    }
  }

  enum class Timers { kInclude, kSkip };
  // Moves all tasks that can run now to `taken`, in order, `most` at most. Takes nothing after
  // Close.
  void Take(std::deque<Task>& taken, size_t most, Timers timers = Timers::kInclude) {
    MutexLock lock(mutex_);
    if (closed_) return;
    if (tasks_.size() <= most) {
      taken.swap(tasks_);
    } else {
      for (; taken.size() < most && !tasks_.empty(); tasks_.pop_front()) {
        taken.push_back(std::move(tasks_.front()));
      }
    }
    if (timers == Timers::kInclude && !timers_.empty()) TakeDueTimers(taken, most);
  }

  bool closed() const { return closed_flag_.load(std::memory_order_relaxed); }

  void Close() {
    {
      MutexLock lock(mutex_);
      closed_ = true;
      closed_flag_.store(true, std::memory_order_relaxed);
    }
    if (poller_ != nullptr) poller_->Signal();
    wake_.notify_all();
  }

  // Destroys all remaining tasks, outside the mutex: their destructors may post to this queue
  // again. Close has been called, so those tasks are dropped.
  void Drop() {
    std::deque<Task> tasks;
    std::vector<Timer> timers;
    {
      MutexLock lock(mutex_);
      tasks.swap(tasks_);
      timers.swap(timers_);
    }
  }

 private:
  // Whether a thread sleeps that was not notified yet. Then the caller must do that.
  bool MustWakeOne() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    if (sleepers_ == waking_) return false;
    ++waking_;
    return true;
  }
  void WakeOne() {
    if (poller_ != nullptr) {
      poller_->Signal();
    } else {
      wake_.notify_one();
    }
  }
  void TakeDueTimers(std::deque<Task>& taken, size_t most) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    Clock::time_point now = Clock::now();
    while (!timers_.empty() && timers_.front().due <= now && taken.size() < most) {
      std::pop_heap(timers_.begin(), timers_.end(), Later);
      taken.push_back(std::move(timers_.back().task));
      timers_.pop_back();
    }
  }
  // In milliseconds, rounded up; -1: there is no timer.
  int TimeUntilNextTimer() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    if (timers_.empty()) return -1;
    const auto left =
        std::chrono::ceil<std::chrono::milliseconds>(timers_.front().due - Clock::now());
    return static_cast<int>(std::clamp<int64_t>(left.count(), 0, INT_MAX));
  }

  Poller* const poller_;
  Mutex mutex_;
  std::condition_variable wake_;
  std::atomic<bool> closed_flag_ = false;  // Copy of `closed_` that is read without the mutex.
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  int sleepers_ ABSL_GUARDED_BY(mutex_) = 0;
  int waking_ ABSL_GUARDED_BY(mutex_) = 0;  // Sleepers that have been notified.
  uint64_t sequence_ ABSL_GUARDED_BY(mutex_) = 0;
  std::deque<Task> tasks_ ABSL_GUARDED_BY(mutex_);
  std::vector<Timer> timers_ ABSL_GUARDED_BY(mutex_);  // A heap.
};

absl::Duration SinceBoot() {
  timespec now{};
  clock_gettime(CLOCK_BOOTTIME, &now);
  return absl::DurationFromTimespec(now);
}

void NameThread(std::thread& thread, std::string_view name) {
  std::string cut(name.substr(0, 15));
  pthread_setname_np(thread.native_handle(), cut.c_str());
}

// The part of an ordered loop that other threads may run. It outlives the loop while they refer to
// it.
class OrderedTasks final : public NimbleLoop, public std::enable_shared_from_this<OrderedTasks> {
 public:
  OrderedTasks(Loop::Beat beat, bool nimble, bool busy_poll)
      : beat_(std::move(beat)), nimble_(nimble), poller_(std::make_shared<Poller>(busy_poll)) {}

  void Post(Task task) {
    // The thread that runs the loop looks at the queue again.
    const bool wakes = !is_current() && !(nimble_ && Turn::Owe(shared_from_this()));
    queue_.Post(std::move(task), wakes);
  }
  Queue& queue() { return queue_; }
  Poller& poller() { return *poller_; }
  bool is_current() const { return running_.is_mine(); }

  // The loop's own thread.
  void Run() {
    while (!queue_.closed()) {
      queue_.Await();
      running_.Lock();
      // First, because this posts tasks, which then belong to this batch.
      poller_->RunReady();
      RunBatch(SIZE_MAX, Queue::Timers::kInclude);
      running_.Unlock();
    }
  }

  void RunOrWake() override {
    if (!running_.TryLock()) return Wake();
    for (int batch = 0; batch < kBorrowedBatchesMax && queue_.has_tasks(); ++batch) {
      RunBatch(kBorrowedTasksMax, Queue::Timers::kSkip);
    }
    running_.Unlock();
    if (queue_.has_tasks()) Wake();
  }
  void Wake() override { queue_.Wake(); }

  // No batch runs after it returns.
  void Close() {
    queue_.Close();
    running_.Lock();
    running_.Unlock();
  }

 private:
  // Another thread has work of its own, so it leaves the rest to the loop's thread.
  static constexpr int kBorrowedBatchesMax = 4;
  static constexpr size_t kBorrowedTasksMax = 512;  // Per batch.

  void RunBatch(size_t tasks_max, Queue::Timers timers) {
    if (queue_.closed()) return;
    queue_.Take(taken_, tasks_max, timers);
    if (taken_.empty()) return;
    for (Task& task : taken_) {
      if (queue_.closed()) break;
      std::move(task)();
      task = nullptr;  // Destroy its captures now, not after the batch.
    }
    taken_.clear();
    if (beat_ && !queue_.closed()) beat_();
  }

  const Loop::Beat beat_;
  const bool nimble_;
  const std::shared_ptr<Poller> poller_;
  Queue queue_{poller_.get()};
  LoopMutex running_;
  std::deque<Task> taken_;
};

class ABSL_LOCKABLE ThreadLoop final : public SocketLoop {
 public:
  enum class Kind { kPlain, kNimble, kUrgent };
  ThreadLoop(std::string_view name, Beat beat, Kind kind, bool busy_poll = false)
      : tasks_(std::make_shared<OrderedTasks>(std::move(beat), kind == Kind::kNimble, busy_poll)),
        thread_([tasks = tasks_] { tasks->Run(); }) {
    NameThread(thread_, name);
  }
  ~ThreadLoop() override { Stop(); }
  void Stop() override {
    KV_CHECK(!tasks_->is_current(), "a loop cannot stop itself");
    tasks_->Close();
    if (thread_.joinable()) thread_.join();
    tasks_->poller().Close();
    tasks_->queue().Drop();
  }
  std::shared_ptr<void> Watch(int socket, std::function<void()> ready) override {
    return tasks_->poller().Watch(socket, std::move(ready));
  }
  void Post(Task task) override { tasks_->Post(std::move(task)); }
  void PostAfter(absl::Duration delay, Task task) override {
    tasks_->queue().PostAfter(delay, std::move(task));
  }
  void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() override {
    KV_CHECK(tasks_->is_current(), "called from outside its loop");
  }

 private:
  const std::shared_ptr<OrderedTasks> tasks_;
  std::thread thread_;
};

}  // namespace

ThreadRuntime::ThreadRuntime(bool busy_poll) : start_(SinceBoot()), busy_poll_(busy_poll) {}

absl::Duration ThreadRuntime::Uptime() { return SinceBoot() - start_; }

uint64_t ThreadRuntime::Random() {
  uint64_t drawn = 0;
  KV_CHECK(getrandom(&drawn, sizeof(drawn), 0) == static_cast<ssize_t>(sizeof(drawn)),
           "the kernel gave no random numbers");
  return drawn;
}

std::unique_ptr<Loop> ThreadRuntime::NewLoop(std::string_view name, Loop::Beat beat) {
  return std::make_unique<ThreadLoop>(name, std::move(beat), ThreadLoop::Kind::kPlain);
}

std::unique_ptr<Loop> ThreadRuntime::NewNimbleLoop(std::string_view name, Loop::Beat beat) {
  return std::make_unique<ThreadLoop>(name, std::move(beat), ThreadLoop::Kind::kNimble, busy_poll_);
}

std::unique_ptr<Loop> ThreadRuntime::NewUrgentLoop(std::string_view name, Loop::Beat beat) {
  return std::make_unique<ThreadLoop>(name, std::move(beat), ThreadLoop::Kind::kUrgent, busy_poll_);
}

std::unique_ptr<Loop> ThreadRuntime::NewSequence(std::string_view name) {
  return pool().NewQueue(name, 1);
}

std::unique_ptr<Executor> ThreadRuntime::NewWorkQueue(std::string_view name, int threads_max) {
  return pool().NewQueue(name, threads_max);
}

WorkerPool& ThreadRuntime::pool() {
  std::call_once(has_pool_, [this] { pool_.emplace(NewLoop("kvd-timers")); });
  return *pool_;
}

}  // namespace kv
