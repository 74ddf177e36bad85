// The Runtime for production: threads, a monotonic clock and the kernel's random numbers.
//
// No other code of the server starts threads or reads a clock. A loop is one thread with one queue:
// it takes all queued tasks at once, and a post to a loop that is awake costs no system call.
// Timers that are due run after the tasks taken with them. So a member that got no CPU time for a
// while handles its peers' messages before its own election timeout.
#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <string_view>

#include "base/check.h"
#include "server/runtime/runtime.h"
#include "server/runtime/worker_pool.h"

namespace kv {

// Each ordered loop of a ThreadRuntime is one.
class ABSL_LOCKABLE SocketLoop : public Loop {
 public:
  // Calls `ready` on this loop when `socket` has received bytes, takes bytes again after it was
  // full, or was closed: once for each change, and once at the beginning. Ends when the returned
  // value is destroyed, which may happen on any thread, but must happen before the socket is
  // closed. A call that has begun then still ends. Thread-safe.
  [[nodiscard]] virtual std::shared_ptr<void> Watch(int socket, std::function<void()> ready) = 0;
};

inline SocketLoop& SocketsOf(Loop& loop) {
  auto* sockets = dynamic_cast<SocketLoop*>(&loop);
  KV_CHECK(sockets != nullptr, "the loop cannot wait for sockets");
  return *sockets;
}

class ThreadRuntime final : public Runtime {
 public:
  explicit ThreadRuntime(bool busy_poll = false);

  absl::Duration Uptime() override;
  uint64_t Random() override;
  bool busy_poll() const override { return busy_poll_; }
  using Runtime::NewLoop;
  // `name` is the thread's name, cut to 15 characters.
  std::unique_ptr<Loop> NewLoop(std::string_view name, Loop::Beat beat) override;
  std::unique_ptr<Loop> NewNimbleLoop(std::string_view name, Loop::Beat beat) override;
  std::unique_ptr<Loop> NewUrgentLoop(std::string_view name, Loop::Beat beat) override;
  std::unique_ptr<Loop> NewSequence(std::string_view name) override;
  std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads_max) override;

 private:
  WorkerPool& pool();

  const absl::Duration start_;  // Since the machine was started, including the time of suspension.
  const bool busy_poll_;
  std::once_flag has_pool_;
  std::optional<WorkerPool> pool_;
};

}  // namespace kv
