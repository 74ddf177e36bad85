// Decides how long proposals wait to be batched, so that they share one message and one sync.
//
// At moderate load, a batch's wake-ups and sync cost much more than its commands, but waiting only
// pays off if more proposals are coming. Linger predicts that from the recent peak of concurrent
// proposals, and releases a batch when it reaches half of that peak or after kTimeMax.
//
// As a result, proposals never wait if there are at most three clients that each send one request
// at a time. If clients send without waiting for responses, the peak grows until each batch waits
// for kTimeMax.
//
// The class reads no clock; its owner passes the time. Not thread-safe.
#pragma once

#include <algorithm>
#include <cstddef>
#include <optional>
#include <utility>

#include "absl/time/time.h"

namespace kv {

class Linger {
 public:
  static constexpr absl::Duration kTimeMax = absl::Milliseconds(2);
  // A batch of this size is sent at once, because a larger one would gain little.
  static constexpr size_t kBatchMax = 32;

  // Returns the time until which the `gathered` proposals should wait, or nullopt to send them now.
  // `sent` is the number of earlier proposals that are still in flight.
  std::optional<absl::Duration> Until(size_t gathered, size_t sent, absl::Duration now) {
    peak_ = std::max(peak_, gathered + sent);
    const size_t wanted = std::min(std::max(peak_, last_peak_) / 2, kBatchMax);
    if (!until_) until_ = now + kTimeMax;
    if (gathered >= wanted || now >= *until_) until_.reset();
    return until_;
  }
  void OnTick() { last_peak_ = std::exchange(peak_, 0); }

 private:
  size_t peak_ = 0;  // The peak number of concurrent proposals since the last tick.
  size_t last_peak_ = 0;
  std::optional<absl::Duration> until_;
};

}  // namespace kv
