#include "base/runtime/worker_pool.h"

#include <pthread.h>

#include <chrono>
#include <map>
#include <string>
#include <system_error>
#include <utility>

#include "base/check.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/signal_stack.h"

namespace kv {
namespace {

constexpr std::chrono::seconds kWorkerIdleTimeout{3};

thread_local const Loop* current_queue = nullptr;

}  // namespace

class ABSL_LOCKABLE WorkerPool::Queue final : public Loop {
 public:
  Queue(WorkerPool* pool, std::string_view name, int threads_max)
      : pool_(pool), name_(name), threads_max_(threads_max) {
    KV_CHECK(threads_max > 0, name_ + " may not use any thread");
    handle_->Open(this);
  }
  ~Queue() override { Stop(); }

  void Stop() override {
    KV_CHECK(current_queue != this, name_ + " cannot stop itself");
    handle_->Close();
    // The tasks are destroyed after the mutex is released, because their destructors may post.
    std::deque<Task> tasks;
    std::map<uint64_t, Task> delayed;
    MutexLock lock(mutex_);
    closed_ = true;
    tasks.swap(tasks_);
    delayed.swap(delayed_);
    while (threads_ > 0) mutex_.Await(drained_);
  }

  void Post(Task task) override {
    {
      MutexLock lock(mutex_);
      if (closed_) return;
      tasks_.push_back(std::move(task));
      // At the thread limit, one of the threads that already drain this queue will run the task.
      if (threads_ == threads_max_) return;
      ++threads_;
    }
    pool_->Run([this] { Drain(); });
  }

  Task PostOrReserve(Task task) override {
    if (!ReserveIfIdle()) return Loop::PostOrReserve(std::move(task));
    return [this, task = std::move(task)]() mutable {
      const Loop* const outer = std::exchange(current_queue, this);
      std::exchange(task, nullptr)();
      current_queue = outer;
      // Leave the tasks that were posted meanwhile to the pool, because they may be slow.
      if (!LeaveIfEmpty()) pool_->Run([this] { Drain(); });
    };
  }

  // Keeps the task in delayed_ instead of in the timer, so that Stop can destroy it.
  void PostAfter(absl::Duration delay, Task task) override {
    MutexLock lock(mutex_);
    if (closed_) return;
    delayed_.emplace(++last_delayed_, std::move(task));
    pool_->timers_->PostAfter(delay, [this, handle = handle_, id = last_delayed_] {
      handle->With([this, id](Loop&) { Post(TakeDelayed(id)); });
    });
  }

  void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() override {
    KV_CHECK(current_queue == this, "called from outside " + name_);
  }

 private:
  Task TakeDelayed(uint64_t id) {
    MutexLock lock(mutex_);
    return std::move(delayed_.extract(id).mapped());
  }

  bool ReserveIfIdle() {
    MutexLock lock(mutex_);
    if (closed_ || threads_ > 0) return false;
    ++threads_;
    return true;
  }

  bool LeaveIfEmpty() {
    MutexLock lock(mutex_);
    return LeaveIfEmptyLocked();
  }
  bool LeaveIfEmptyLocked() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    if (!tasks_.empty()) return false;
    if (--threads_ == 0) drained_.notify_all();
    return true;
  }

  void Drain() {
    current_queue = this;
    while (Task task = TakeOrLeave()) std::move(task)();
    current_queue = nullptr;
  }

  // Returns the next task, or null if there is none. After a null result, the caller must not touch
  // the queue, because another thread may destroy it.
  Task TakeOrLeave() {
    MutexLock lock(mutex_);
    if (LeaveIfEmptyLocked()) return nullptr;
    Task task = std::move(tasks_.front());
    tasks_.pop_front();
    return task;
  }

  WorkerPool* const pool_;
  const std::string name_;
  const int threads_max_;
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  Mutex mutex_;
  std::condition_variable drained_;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  int threads_ ABSL_GUARDED_BY(mutex_) = 0;  // How many threads run Drain, or are about to.
  std::deque<Task> tasks_ ABSL_GUARDED_BY(mutex_);
  uint64_t last_delayed_ ABSL_GUARDED_BY(mutex_) = 0;
  std::map<uint64_t, Task> delayed_ ABSL_GUARDED_BY(mutex_);
};

WorkerPool::~WorkerPool() {
  MutexLock lock(mutex_);
  closed_ = true;
  for (Worker* worker : idle_) worker->wake.notify_one();
  while (!workers_.empty()) mutex_.Await(worker_exited_);
  if (exited_.joinable()) exited_.join();
}

std::unique_ptr<Loop> WorkerPool::NewQueue(std::string_view name, int threads_max) {
  return std::make_unique<Queue>(this, name, threads_max);
}

void WorkerPool::Run(Executor::Task job) {
  MutexLock lock(mutex_);
  jobs_.push_back(std::move(job));
  if (!idle_.empty()) {
    idle_.back()->wake.notify_one();
    idle_.pop_back();
    return;
  }
  const auto worker = workers_.emplace(workers_.end());
  try {
    worker->thread = std::thread([this, worker] { Work(worker); });
  } catch (const std::system_error&) {
    // The OS refused a new thread. Leave the job queued for an existing worker, if there is one.
    workers_.erase(worker);
    if (workers_.empty()) throw;
  }
}

void WorkerPool::Work(Workers::iterator self) {
  pthread_setname_np(pthread_self(), "kvd-worker");
  SignalStack signal_stack;
  mutex_.lock();
  while (AwaitJob(*self)) {
    Executor::Task job = std::move(jobs_.front());
    jobs_.pop_front();
    mutex_.unlock();
    std::move(job)();
    mutex_.lock();
  }
  // A thread cannot join itself, so each exiting worker joins the one that exited before it.
  std::thread previous = std::exchange(exited_, std::move(self->thread));
  workers_.erase(self);
  worker_exited_.notify_all();
  mutex_.unlock();
  if (previous.joinable()) previous.join();
}

// Waits until a job is queued. Returns false if the thread must exit instead, because the pool is
// closing or the thread has been idle for too long.
bool WorkerPool::AwaitJob(Worker& self) {
  const auto until = std::chrono::steady_clock::now() + kWorkerIdleTimeout;
  while (jobs_.empty()) {
    if (closed_ || std::chrono::steady_clock::now() >= until) return false;
    idle_.push_back(&self);
    mutex_.AwaitUntil(self.wake, until);
    std::erase(idle_, &self);
  }
  return true;
}

}  // namespace kv
