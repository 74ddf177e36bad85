// A weak reference to a loop, for callbacks that run on other threads and may outlive the loop,
// such as network callbacks. Once the handle is closed, anything posted through it is dropped.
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
  // Waits for any Post or With call in progress.
  void Close() { Open(nullptr); }
  void Post(Loop::Task task) {
    MutexLock lock(mutex_);
    if (loop_ != nullptr) loop_->Post(std::move(task));
  }
  // Like Post, but if the loop is an idle sequence, runs the task on this thread before returning.
  // That saves a wake-up, but the task must be as quick as the calling thread requires.
  void Dispatch(Loop::Task task) {
    Loop::Task reserved;
    With([&](Loop& loop) { reserved = loop.PostOrReserve(std::move(task)); });
    if (reserved) std::move(reserved)();
  }
  // Calls `use(loop)` synchronously, or returns false if the handle is closed. Close blocks until
  // `use` returns, so `use` can safely access the loop's owner.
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
    // Copy the task if possible, so that the callback can be called more than once.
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
