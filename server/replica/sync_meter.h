// Measures the log's sync latency, including that of a hung sync. Thread-safe and lock-free.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <optional>

#include "base/runtime/runtime.h"

namespace kv {

class SyncMeter {
 public:
  explicit SyncMeter(Runtime& runtime) : runtime_(runtime) {}

  // Call it when a write starts waiting for the disk. Starts the timer unless it is already
  // running.
  void Begin() {
    int64_t expected = kNever;
    if (begun_ == kNever) begun_.compare_exchange_strong(expected, Now());
  }
  // Only the log loop calls End and Exclude.
  void End(bool synced) {
    const int64_t begun = begun_.exchange(kNever);
    if (!synced) return;
    ended_ = Now();
    total_ += (ended_ - begun) * kCountLimit + 1;
  }
  // Subtracts an unrelated sync from the running timer, so that two syncs don't count as one.
  void Exclude(absl::Duration time) {
    if (begun_ != kNever) begun_ = std::min(Now(), begun_ + absl::ToInt64Microseconds(time));
  }

  // Returns the mean time of the syncs since the last call, if there were any.
  std::optional<absl::Duration> TakeMean() {
    const int64_t total = total_.exchange(0);
    if (total % kCountLimit == 0) return std::nullopt;
    return absl::Microseconds(total / kCountLimit) / (total % kCountLimit);
  }
  // pending() is the duration of the current sync so far; age() is the time since the last one.
  absl::Duration pending() const { return Since(begun_, absl::ZeroDuration()); }
  absl::Duration age() const { return Since(ended_, absl::InfiniteDuration()); }

 private:
  static constexpr int64_t kNever = -1;
  static constexpr int64_t kCountLimit = 1 << 20;

  int64_t Now() const { return absl::ToInt64Microseconds(runtime_.Uptime()); }
  absl::Duration Since(int64_t time, absl::Duration never) const {
    return time == kNever ? never : absl::Microseconds(Now() - time);
  }

  Runtime& runtime_;
  std::atomic<int64_t> begun_ = kNever;
  std::atomic<int64_t> ended_ = kNever;
  // Packs two numbers into one atomic: total microseconds * kCountLimit + the number of syncs.
  std::atomic<int64_t> total_ = 0;
};

}  // namespace kv
