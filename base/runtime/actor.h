// The base of a background component: a loop, a handle to it, and coroutines that stay on it.
//
// Write each activity, such as a poll or a retry, as one coroutine, and start it with Spawn. As
// long as it awaits only Sleep, AwaitOnLoop and coroutines that do the same, it runs on the loop
// and may use its owner's state. Other tasks run while it is suspended, so it must recheck that
// state after every co_await. The rules in task.h apply too.
//
// A suspended coroutine belongs to the callback that would resume it. If another component holds
// that callback during Stop, the coroutine is destroyed later, on that component's thread, and
// perhaps after its owner. The destructors of its locals and arguments must not touch the owner.
#pragma once

#include <functional>
#include <memory>
#include <string_view>
#include <utility>

#include "absl/time/time.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/runtime.h"
#include "base/runtime/task.h"

namespace kv {

// Thread-safe. Declare it after the members that its tasks use, so that it stops before they are
// destroyed.
class Actor {
 public:
  Actor(Runtime& runtime, std::string_view name) : Actor(runtime.NewSequence(name)) {}
  explicit Actor(std::unique_ptr<Loop> loop) : loop_(std::move(loop)) {
    handle_->Open(loop_.get());
  }
  ~Actor() { Stop(); }

  // Shuts down in this order:
  //   1. Closes the handle, so that callbacks from other components are dropped from then on.
  //   2. Waits for the running task, and drops the queued ones and the sleeping coroutines.
  // Afterwards, nothing runs on the loop. Idempotent, but must not be called on the loop.
  void Stop() {
    handle_->Close();
    loop_->Stop();
  }

  Loop& loop() const { return *loop_; }
  // For callbacks that may outlive the actor: see OnLoop.
  const std::shared_ptr<LoopHandle>& handle() const { return handle_; }

  void Post(Loop::Task task) const { handle_->Post(std::move(task)); }
  // Posts the start of a coroutine. Its result is discarded, so it must report its own errors.
  void Spawn(Task<> activity) const {
    Post([activity = std::move(activity)]() mutable {
      std::move(activity).Start([](const absl::Status&) {});
    });
  }

  // Only a coroutine that is running on the loop may await the next two.

  auto Sleep(absl::Duration delay) const {
    return Await<bool>([this, delay](auto done) {
      loop_->PostAfter(delay, std::bind_front(std::move(done), true));
    });
  }
  // Like Await, but resumes on the loop, whichever thread runs the callback.
  template <typename T, typename Start>
  auto AwaitOnLoop(Start start) const {
    return Await<T>([this, start](auto done) { start(OnLoop(handle_, std::move(done))); });
  }

 private:
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
