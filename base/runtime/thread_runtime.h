// The production Runtime: real threads, a monotonic clock and the kernel's random numbers. All of
// the server's own threads are started here.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <mutex>
#include <optional>
#include <string_view>

#include "base/runtime/runtime.h"
#include "base/runtime/worker_pool.h"

namespace kv {

class ThreadRuntime final : public Runtime {
 public:
  // LoopOptions::polls only takes effect if `busy_poll` is true.
  explicit ThreadRuntime(bool busy_poll = false);

  absl::Duration Uptime() override;
  absl::Duration UnslewedUptime() override;
  uint64_t Random() override;
  uint64_t ThreadSleeps() override;
  using Runtime::NewLoop;
  std::unique_ptr<Loop> NewLoop(std::string_view name, LoopOptions options) override;
  std::unique_ptr<Loop> NewSequence(std::string_view name) override;
  std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads_max) override;

 private:
  WorkerPool& pool();  // Created lazily, because the pool starts a thread.

  const absl::Duration start_;                // The value of CLOCK_BOOTTIME at construction.
  std::atomic<int64_t> suspended_nanos_ = 0;  // How long the host has been suspended since boot.
  const bool busy_poll_;
  std::once_flag has_pool_;
  std::optional<WorkerPool> pool_;
};

}  // namespace kv
