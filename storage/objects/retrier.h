// Retries the requests to one server, with exponential backoff and jitter. Thread-safe.
//
// A request normally gets a few attempts within seconds. With OutagePolicy::waits, it is retried
// until the server has been failing for a minute, unless the server has never responded, because
// its address is then probably wrong.
#pragma once

#include <atomic>
#include <functional>
#include <optional>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "base/status_tag.h"
#include "storage/objects/object_store.h"

namespace kv::objects {

// Tags the error of an attempt that got no response from the server.
inline constexpr StatusTag kNoResponseTag{"kvd/no-response"};

class Retrier {
 public:
  struct Clock {
    std::function<absl::Duration()> now;  // Monotonic.
    std::function<void(absl::Duration)> sleep;
    std::function<double()> random;  // From 0 to 1.
  };
  static Clock SystemClock();

  // Run returns CANCELLED soon after `*cancelled` becomes true. `cancelled` may be null.
  Retrier(OutagePolicy policy, const std::atomic<bool>* cancelled, Clock clock = SystemClock());

  // Calls `attempt` until it returns something other than UNAVAILABLE, or until it is time to give
  // up, and returns its last result. Pauses for at least `min_delay` between two attempts.
  absl::Status Run(const std::function<absl::Status()>& attempt, absl::Duration min_delay = {});

 private:
  // Records the result of an attempt. Returns whether an outage is going on that is worth waiting
  // for.
  bool Record(const absl::Status& result);
  bool Sleep(absl::Duration delay) const;  // Returns false if it was cancelled.

  const OutagePolicy policy_;
  const std::atomic<bool>* const cancelled_;
  const Clock clock_;
  Mutex mutex_;
  bool has_responded_ ABSL_GUARDED_BY(mutex_) = false;
  // All requests share this time, so that a series of them doesn't wait a minute each.
  std::optional<absl::Duration> failing_since_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::objects
