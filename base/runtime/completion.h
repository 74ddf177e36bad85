// The callback of a request, which is called exactly once.
//
// A Completion moves with its request through queues and loops. If it is destroyed without an
// answer, for example because a queue is cleared, it answers with the default result set by
// Otherwise. It also counts the request as in flight until the answer. Not thread-safe.
#pragma once

#include <atomic>
#include <cstddef>
#include <utility>

#include "absl/functional/any_invocable.h"

namespace kv {

// The requests that are accepted and not answered yet. Thread-safe.
struct Inflight {
  std::atomic<size_t> requests = 0;
  std::atomic<size_t> bytes = 0;
};

template <typename Result>
class Completion {
 public:
  using Done = absl::AnyInvocable<void(Result) &&>;

  Completion() = default;
  Completion(Done done, Result otherwise)
      : done_(std::move(done)), otherwise_(std::move(otherwise)) {}
  Completion(Completion&& other) noexcept { Take(other); }
  Completion& operator=(Completion&& other) noexcept {
    if (this != &other) {
      Drop();
      Take(other);
    }
    return *this;
  }
  ~Completion() { Drop(); }

  // Counts one request of `bytes` in `inflight` until just before the answer.
  void Hold(Inflight* inflight, size_t bytes) {
    inflight->requests.fetch_add(1, std::memory_order_relaxed);
    inflight->bytes.fetch_add(bytes, std::memory_order_relaxed);
    inflight_ = inflight;
    bytes_ = bytes;
  }
  // Sets the result that the destructor sends if there was no answer. Change the result once the
  // request may take effect, for example from kStopped to kUnknown.
  void Otherwise(Result otherwise) { otherwise_ = std::move(otherwise); }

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
  void Drop() {
    if (done_ != nullptr) Answer(std::move(otherwise_));
  }
  void Take(Completion& other) {
    done_ = std::move(other.done_);
    other.done_ = nullptr;
    otherwise_ = std::move(other.otherwise_);
    inflight_ = std::exchange(other.inflight_, nullptr);
    bytes_ = other.bytes_;
  }

  Done done_;
  Result otherwise_;
  Inflight* inflight_ = nullptr;
  size_t bytes_ = 0;
};

}  // namespace kv
