#include "base/runtime/busy_poll.h"

#include <sched.h>

#include <algorithm>
#include <atomic>
#include <chrono>

namespace kv {
namespace {

// The longest poll. 200 µs covers the gap between two sequential reads of a local client.
constexpr std::chrono::microseconds kPollLimit{200};
constexpr absl::Duration kPollBalanceMax = absl::Milliseconds(2);
constexpr absl::Duration kPollBalanceMin = absl::Milliseconds(-25);
// A wait this long means that the thread is idle, and turns polling off. Otherwise an idle leader
// would poll for the replies to its heartbeats.
constexpr absl::Duration kIdleWait = absl::Milliseconds(20);
constexpr absl::Duration kPollBalanceAfterIdle = absl::Microseconds(-200);
// At most this many threads poll at once: enough for the Raft loop, log loop and one client loop.
constexpr int kPollersMax = 3;

std::atomic<int> pollers = 0;

}  // namespace

void PollBalance::Record(absl::Duration limit, absl::Duration waited, absl::Duration polled) {
  // A poll that ran into the limit wasted CPU time, while a short wait shows that polling pays off.
  if (polled >= limit) {
    balance_ = std::max(balance_ - polled, kPollBalanceMin);
  } else if (waited < 2 * limit) {  // The factor 2 allows for the time to wake up.
    balance_ = std::min(balance_ + limit / 8, kPollBalanceMax);
  }
  if (waited >= kIdleWait) balance_ = std::min(balance_, kPollBalanceAfterIdle);
}

int BusyPoll::Wait(int epoll, std::span<epoll_event> events, int timeout, bool may_poll) {
  using Clock = std::chrono::steady_clock;
  const auto wait = [&](int milliseconds) {
    return epoll_wait(epoll, events.data(), static_cast<int>(events.size()), milliseconds);
  };
  if (!may_poll || timeout == 0) return wait(timeout);
  const Clock::time_point begun = Clock::now();
  Clock::duration polled{};
  int count = 0;
  if (balance_.polls()) {
    const bool admitted = ++pollers <= kPollersMax;
    // Check before the first sched_yield, so that the thread keeps its CPU if an event is ready.
    count = wait(0);
    while (admitted && count == 0 && polled < kPollLimit) {
      sched_yield();  // The thread that produces the next event may need this CPU.
      count = wait(0);
      polled = Clock::now() - begun;
    }
    --pollers;
  }
  if (count == 0) {
    const auto polled_ms = static_cast<int>(polled / std::chrono::milliseconds(1));
    count = wait(timeout < 0 ? timeout : std::max(0, timeout - polled_ms));
  }
  balance_.Record(absl::FromChrono(kPollLimit), absl::FromChrono(Clock::now() - begun),
                  absl::FromChrono(polled));
  return count;
}

}  // namespace kv
