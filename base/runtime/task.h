// Coroutines for requests with several steps. They wrap callbacks, and schedule nothing themselves.
//
// After a co_await, a coroutine may be running either on its previous thread or on the one that
// invoked the callback. It must therefore not block, hold a mutex across a co_await, or touch state
// that belongs to a loop.
//
// Because GCC has miscompiled other uses of co_await, only use it at the start of a statement, an
// initializer or a co_return value, and don't brace-initialize a struct in its operand.
#pragma once

#include <atomic>
#include <coroutine>
#include <exception>
#include <memory>
#include <optional>
#include <type_traits>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "base/status.h"

namespace kv {

// The implementation of Await.
template <typename T, typename Start>
class [[nodiscard]] CallbackAwaiter : public std::suspend_always {
 public:
  explicit CallbackAwaiter(Start start) : start_(start) {}

  // Must not be inlined: clang before 17 could then put this function's locals in the coroutine
  // frame, which Arrive may free.
  [[gnu::noinline]] bool await_suspend(std::coroutine_handle<> frame) {
    frame_ = frame;
    // `self` owns nothing. Its deleter calls Arrive, whether the callback runs or is dropped.
    start_([self = std::unique_ptr<CallbackAwaiter, Release>(this)](T result) mutable {
      self->result_.emplace(std::move(result));
      self.reset();
    });
    // If the result is already there, return false, which resumes the coroutine at once.
    return !Arrive();
  }
  T await_resume() { return *std::move(result_); }

 private:
  struct Release {
    void operator()(CallbackAwaiter* self) const {
      if (self->Arrive()) self->frame_.resume();
    }
  };

  // Called twice, in either order: when `start_` returns, and when the callback runs or is dropped.
  // Returns whether the caller must resume the coroutine, which is the case for the second call if
  // there is a result. If there is none, the second call destroys the coroutine.
  bool Arrive() {
    if (!arrived_.exchange(true)) return false;
    if (result_) return true;
    frame_.destroy();
    return false;
  }

  Start start_;
  std::coroutine_handle<> frame_;
  std::optional<T> result_;
  std::atomic<bool> arrived_ = false;
};

// `co_await Await<T>(start)` calls `start(callback)`, and yields the T that the callback gets. The
// coroutine does not continue before `start` returns. If the callback is dropped, for example at
// shutdown, the coroutine is destroyed, and so are the coroutines that await it.
template <typename T, typename Start>
CallbackAwaiter<T, Start> Await(Start start) {
  static_assert(std::is_trivially_destructible_v<Start>, "capture by reference: use [&]");
  return CallbackAwaiter<T, Start>(start);
}

// A lazy coroutine that returns StatusOr<T> (Status for Task<>). It doesn't run until it is awaited
// or started. Arguments passed by reference must outlive it.
template <typename T = void>
class [[nodiscard]] Task {
 public:
  using Result = std::conditional_t<std::is_void_v<T>, absl::Status, absl::StatusOr<T>>;
  using Done = absl::AnyInvocable<void(Result) &&>;
  struct Promise;
  using promise_type = Promise;
  using Frame = std::coroutine_handle<Promise>;

  // Runs when the coroutine ends. It destroys the frame, and then passes the result to `done`.
  struct Finish : std::suspend_always {
    [[gnu::noinline]] void await_suspend(Frame frame) noexcept {
      Promise promise = std::move(frame.promise());
      frame.destroy();
      std::move(promise.done)(*std::move(promise.result));
    }
  };
  struct Promise {
    Promise() = default;  // Prevents aggregate initialization from the coroutine's arguments.
    Task get_return_object() { return Task(Frame::from_promise(*this)); }
    std::suspend_always initial_suspend() { return {}; }
    Finish final_suspend() noexcept { return {}; }
    void return_value(Result value) { result.emplace(std::move(value)); }
    void unhandled_exception() { std::terminate(); }

    Done done;
    std::optional<Result> result;
  };

  Task(Task&& other) noexcept : frame_(std::exchange(other.frame_, nullptr)) {}
  ~Task() {
    if (frame_) frame_.destroy();
  }

  // Runs the coroutine. `done` gets the result after the coroutine's variables are destroyed.
  void Start(Done done) && {
    frame_.promise().done = std::move(done);
    std::exchange(frame_, nullptr).resume();
  }
  auto operator co_await() && {
    return Await<Result>([this](Done done) { std::move(*this).Start(std::move(done)); });
  }

 private:
  explicit Task(Frame frame) : frame_(frame) {}

  Frame frame_;
};

}  // namespace kv

#define CO_RETURN_IF_ERROR(expression)        \
  do {                                        \
    absl::Status kv_status = (expression);    \
    if (!kv_status.ok()) co_return kv_status; \
  } while (false)

#define CO_ASSIGN_OR_RETURN(target, expression) \
  CO_ASSIGN_OR_RETURN_IMPL(KV_STATUS_CONCAT(kv_statusor_, __LINE__), target, expression)
#define CO_ASSIGN_OR_RETURN_IMPL(statusor, target, expression) \
  auto statusor = (expression);                                \
  if (!statusor.ok()) co_return statusor.status();             \
  target = *std::move(statusor)
