#include "storage/objects/retrier.h"

#include <algorithm>
#include <chrono>
#include <random>
#include <utility>

#include "absl/time/clock.h"
#include "base/status.h"

namespace kv::objects {
namespace {

constexpr int kQuickAttempts = 4;
constexpr absl::Duration kQuickRetryTimeout = absl::Seconds(5);  // From the first failure.
constexpr absl::Duration kOutageTimeout = absl::Minutes(1);
constexpr absl::Duration kFirstBackoff = absl::Milliseconds(100);
constexpr absl::Duration kLongestBackoff = absl::Seconds(10);
constexpr absl::Duration kCancelCheckInterval = absl::Milliseconds(100);

}  // namespace

Retrier::Clock Retrier::SystemClock() {
  return {
      .now = [] { return absl::FromChrono(std::chrono::steady_clock::now().time_since_epoch()); },
      .sleep = [](absl::Duration delay) { absl::SleepFor(delay); },
      .random =
          [] {
            std::random_device device;
            return std::uniform_real_distribution<double>()(device);
          }};
}

Retrier::Retrier(OutagePolicy policy, const std::atomic<bool>* cancelled, Clock clock)
    : policy_(std::move(policy)), cancelled_(cancelled), clock_(std::move(clock)) {}

absl::Status Retrier::Run(const std::function<absl::Status()>& attempt, absl::Duration min_delay) {
  absl::Status result = attempt();
  const absl::Duration quick_until = clock_.now() + kQuickRetryTimeout;
  absl::Duration backoff = kFirstBackoff;
  bool has_warned = false;
  for (int attempts = 1;; ++attempts) {
    const bool waits = Record(result);
    if (!absl::IsUnavailable(result)) return result;
    if (cancelled_ != nullptr && *cancelled_) break;
    if (attempts >= kQuickAttempts || clock_.now() > quick_until) {
      if (!waits) return result;
      if (policy_.warn && !std::exchange(has_warned, true)) {
        policy_.warn(fmt::format("{}. Retrying for up to a minute", Message(result)));
      }
    }
    if (!Sleep(std::max(min_delay, backoff * ((1 + clock_.random()) / 2)))) break;
    backoff = std::min(2 * backoff, kLongestBackoff);
    result = attempt();
  }
  return absl::CancelledError("canceled");
}

bool Retrier::Record(const absl::Status& result) {
  const absl::Duration now = clock_.now();
  const MutexLock lock(mutex_);
  if (!kNoResponseTag.IsOn(result)) has_responded_ = true;
  if (!absl::IsUnavailable(result)) {
    failing_since_.reset();
    return false;
  }
  if (!failing_since_) failing_since_ = now;
  return policy_.waits && has_responded_ && now - *failing_since_ < kOutageTimeout;
}

bool Retrier::Sleep(absl::Duration delay) const {
  for (; delay > absl::ZeroDuration(); delay -= kCancelCheckInterval) {
    clock_.sleep(std::min(delay, kCancelCheckInterval));
    if (cancelled_ != nullptr && *cancelled_) return false;
  }
  return true;
}

}  // namespace kv::objects
