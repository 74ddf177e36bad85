#include "base/runtime/thread_runtime.h"

#include <sys/random.h>
#include <sys/resource.h>
#include <time.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/runtime/event_loop.h"

namespace kv {
namespace {

absl::Duration ReadClock(clockid_t clock) {
  timespec now{};
  clock_gettime(clock, &now);
  return absl::DurationFromTimespec(now);
}

absl::Duration SinceBoot() { return ReadClock(CLOCK_BOOTTIME); }

}  // namespace

ThreadRuntime::ThreadRuntime(bool busy_poll) : start_(SinceBoot()), busy_poll_(busy_poll) {}

absl::Duration ThreadRuntime::Uptime() { return SinceBoot() - start_; }

// CLOCK_MONOTONIC_RAW is the only clock that isn't slewed, but it stops while the host is
// suspended. The suspended time is the difference between the other two clocks, which are slewed
// alike. Reading them in this order can only underestimate it, so the largest value so far is the
// best one.
absl::Duration ThreadRuntime::UnslewedUptime() {
  const absl::Duration since_boot = SinceBoot();
  const int64_t measured = absl::ToInt64Nanoseconds(since_boot - ReadClock(CLOCK_MONOTONIC));
  int64_t known = suspended_nanos_;
  while (known < measured && !suspended_nanos_.compare_exchange_weak(known, measured)) {
  }
  return ReadClock(CLOCK_MONOTONIC_RAW) + absl::Nanoseconds(std::max(known, measured));
}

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
