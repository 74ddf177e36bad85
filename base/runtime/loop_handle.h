// A handle to a loop that may outlive the loop. Callbacks that run on other threads hold one, for
// example those of the network: once the handle is closed, it drops whatever they post.
#pragma once

#include <memory>
#include <tuple>
#include <type_traits>
#include <utility>

#include "base/mutex.h"
#include "base/runtime/runtime.h"

namespace kv {

// Thread-safe. Its owner opens it with a loop and closes it before that loop stops.
class LoopHandle {
 public:
  void Open(Loop* loop) {
    MutexLock lock(mutex_);
    loop_ = loop;
  }
  // After Close returns, no call of Post or With is under way.
  void Close() {
    MutexLock lock(mutex_);
    loop_ = nullptr;
  }
  void Post(Loop::Task task) {
    MutexLock lock(mutex_);
    if (loop_ != nullptr) loop_->Post(std::move(task));
  }
  // Calls `use` with the loop at once, on this thread. Returns false if the handle is closed.
  // Close blocks meanwhile, so `use` may safely use the loop's owner.
  template <typename Use>
  bool With(Use use) {
    MutexLock lock(mutex_);
    if (loop_ != nullptr) use(*loop_);
    return loop_ != nullptr;
  }

 private:
  Mutex mutex_;
  Loop* loop_ ABSL_GUARDED_BY(mutex_) = nullptr;
};

// Returns a callback that posts `task(arguments...)` to the handle's loop from any thread. It does
// nothing if the handle is closed. If `task` is move-only, call the callback at most once.
template <typename Task>
auto OnLoop(std::shared_ptr<LoopHandle> handle, Task task) {
  return [handle = std::move(handle),
          task = std::move(task)]<typename... Arguments>(Arguments&&... arguments) mutable {
    auto take = [&task]() -> Task {
      if constexpr (std::is_copy_constructible_v<Task>) {
        return task;
      } else {
        return std::move(task);
      }
    };
    handle->Post([task = take(), arguments = std::tuple<std::decay_t<Arguments>...>(
                                     std::forward<Arguments>(arguments)...)]() mutable {
      std::apply(task, std::move(arguments));
    });
  };
}

}  // namespace kv
