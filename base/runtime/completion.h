// A request's completion callback, guaranteed to be called exactly once.
//
// A Completion travels with its request through queues and loops. If it is destroyed unanswered,
// for example because a queue is cleared, it calls the callback with a default result. It can also
// count the request as in flight until then. Not thread-safe.
#pragma once

#include <atomic>
#include <cstddef>
#include <utility>

#include "absl/functional/any_invocable.h"

namespace kv {

// Counts the requests that were accepted but not yet answered. Thread-safe.
struct Inflight {
  std::atomic<size_t> requests = 0;
  std::atomic<size_t> bytes = 0;
};

template <typename Result>
class Completion {
 public:
  using Done = absl::AnyInvocable<void(Result) &&>;

  Completion() = default;
  Completion(Done done, Result default_result)
      : done_(std::move(done)), default_result_(std::move(default_result)) {}
  Completion(Completion&& other) noexcept { MoveFrom(other); }
  Completion& operator=(Completion&& other) noexcept {
    if (this != &other) {
      AnswerWithDefault();
      MoveFrom(other);
    }
    return *this;
  }
  ~Completion() { AnswerWithDefault(); }

  // Adds this request and its `bytes` to `inflight` until just before the callback runs.
  void CountIn(Inflight* inflight, size_t bytes) {
    inflight->requests.fetch_add(1, std::memory_order_relaxed);
    inflight->bytes.fetch_add(bytes, std::memory_order_relaxed);
    inflight_ = inflight;
    bytes_ = bytes;
  }
  // Sets the result that the destructor reports if the request is still unanswered. Update it once
  // the request may have taken effect, for example from kStopped to kUnknown.
  void SetDefaultResult(Result default_result) { default_result_ = std::move(default_result); }

  void Answer(Result result) {
    if (done_ == nullptr) return;
    if (Inflight* inflight = std::exchange(inflight_, nullptr)) {
      inflight->requests.fetch_sub(1, std::memory_order_relaxed);
      inflight->bytes.fetch_sub(bytes_, std::memory_order_relaxed);
    }
    std::exchange(done_, nullptr)(std::move(result));
  }

  explicit operator bool() const { return done_ != nullptr; }

 private:
  void AnswerWithDefault() {
    if (done_ != nullptr) Answer(std::move(default_result_));
  }
  void MoveFrom(Completion& other) {
    done_ = std::move(other.done_);
    other.done_ = nullptr;
    default_result_ = std::move(other.default_result_);
    inflight_ = std::exchange(other.inflight_, nullptr);
    bytes_ = other.bytes_;
  }

  Done done_;
  Result default_result_;
  Inflight* inflight_ = nullptr;
  size_t bytes_ = 0;
};

}  // namespace kv
