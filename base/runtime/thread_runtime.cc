#include "base/runtime/thread_runtime.h"

#include <sys/random.h>
#include <sys/resource.h>
#include <time.h>

#include <utility>

#include "base/check.h"
#include "base/runtime/event_loop.h"

namespace kv {
namespace {

absl::Duration SinceBoot() {
  timespec now{};
  clock_gettime(CLOCK_BOOTTIME, &now);
  return absl::DurationFromTimespec(now);
}

}  // namespace

ThreadRuntime::ThreadRuntime(bool busy_poll) : start_(SinceBoot()), busy_poll_(busy_poll) {}

absl::Duration ThreadRuntime::Uptime() { return SinceBoot() - start_; }

uint64_t ThreadRuntime::Random() {
  uint64_t drawn = 0;
  KV_CHECK(getrandom(&drawn, sizeof(drawn), 0) == static_cast<ssize_t>(sizeof(drawn)),
           "getrandom failed");
  return drawn;
}

uint64_t ThreadRuntime::ThreadSleeps() {
  rusage usage{};
  getrusage(RUSAGE_THREAD, &usage);
  return static_cast<uint64_t>(usage.ru_nvcsw);  // Being preempted doesn't count.
}

std::unique_ptr<Loop> ThreadRuntime::NewLoop(std::string_view name, LoopOptions options) {
  options.polls = options.polls && busy_poll_;
  return std::make_unique<EventLoop>(name, std::move(options));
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
