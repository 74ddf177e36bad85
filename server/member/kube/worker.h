// Worker is the loop that runs all Kubernetes requests and their callbacks, one at a time. A
// request may block the loop for up to its timeout.
#pragma once

#include <atomic>
#include <memory>
#include <utility>

#include "base/runtime/runtime.h"

namespace kv::kube {

class Worker {
 public:
  explicit Worker(Runtime* runtime) : loop_(runtime->NewSequence("kvd-kube")) {}
  ~Worker() { Stop(); }

  // Aborts the current request, and drops all requests without calling their callbacks. Call it
  // before you destroy an object that has posted tasks.
  void Stop() {
    stopping_ = true;
    loop_->Stop();
  }
  const std::atomic<bool>& stopping() const { return stopping_; }
  Loop& loop() { return *loop_; }

  // Runs `request` on the worker's loop, and passes its result to `done` unless Stop was called.
  template <typename Request, typename Done>
  void Run(Request request, Done done) {
    loop_->Post([this, request = std::move(request), done = std::move(done)]() mutable {
      auto result = request();
      if (!stopping_) std::move(done)(std::move(result));
    });
  }

 private:
  std::atomic<bool> stopping_ = false;
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::kube
