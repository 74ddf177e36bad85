// Decides how long proposals wait for others, so that they share a message, a sync and a batch.
//
// At a moderate load, the wake-ups and the sync of a batch cost much more than its commands. But to
// wait pays only if more proposals are coming. So a batch waits until it has half as many proposals
// as were lately in progress at the same time, and for kTimeMax at most. Clients that wait for each
// response reach that number by themselves, and up to three of them never wait. With independent
// clients the number grows until the time is the limit.
//
// Pure logic; the owner passes the time. Not thread-safe.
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
  static constexpr size_t kBatchMax = 32;  // A larger batch saves little more.

  // `gathered` proposals are ready, and `sent` earlier ones are in progress. Returns until when the
  // gathered ones wait for more. Nothing: send them now.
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
