// Decides how long proposals wait to be batched, so that they share one message and one sync.
//
// At a moderate load, the wake-ups and the sync of a batch cost much more than its commands. But a
// wait pays only if more proposals are coming. Linger estimates that from the recent peak of
// concurrent proposals. A batch is sent when it has half of that peak, or after kTimeMax.
//
// Up to three clients that wait for each response never linger. If requests arrive independently of
// responses, the peak grows until each batch waits for kTimeMax.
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
  static constexpr size_t kBatchMax = 32;  // Never wait for more proposals: the gain is small.

  // Returns the time until which the `gathered` proposals wait for more, or nothing if they should
  // be sent now. `sent` is the number of earlier proposals that are in progress.
  std::optional<absl::Duration> Until(size_t gathered, size_t sent, absl::Duration now) {
    peak_ = std::max(peak_, gathered + sent);
    const size_t wanted = std::min(std::max(peak_, last_peak_) / 2, kBatchMax);
    if (!until_) until_ = now + kTimeMax;
    if (gathered >= wanted || now >= *until_) until_.reset();
    return until_;
  }
  void OnTick() { last_peak_ = std::exchange(peak_, 0); }

 private:
  size_t peak_ = 0;  // The most proposals in progress since the last tick.
  size_t last_peak_ = 0;
  std::optional<absl::Duration> until_;
};

}  // namespace kv
