#include "server/replica/pacer.h"

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <deque>

namespace kv {
namespace {

constexpr uint64_t kMiB = uint64_t{1} << 20;
constexpr uint64_t kLogMax = 32 * kMiB;
constexpr uint64_t kProposal = 16 << 10;
constexpr absl::Duration kStep = absl::Milliseconds(1);

struct Outcome {
  absl::Duration longest_wait;
  absl::Duration longest_later_wait;  // After the first second, which has the first flush.
  double bytes_per_second = 0;
};

// A hundred clients that each wait for their answer, and a disk that flushes at `disk` bytes per
// second. The log takes up to `load` bytes per second.
Outcome Run(uint64_t disk, uint64_t load, bool paced) {
  Pacer pacer(kLogMax);
  std::deque<absl::Duration> waiting(100, absl::ZeroDuration());
  absl::Duration longest = absl::ZeroDuration();
  absl::Duration longest_later = absl::ZeroDuration();
  uint64_t unflushed = 0;
  uint64_t flushing = 0;
  absl::Duration flushed_at;
  uint64_t taken = 0;
  const absl::Duration end = absl::Seconds(100);
  for (absl::Duration now = kStep; now < end; now += kStep) {
    if (flushing > 0 && now >= flushed_at) {
      unflushed -= flushing;
      flushing = 0;
      pacer.FlushEnds(now);
    }
    if (flushing == 0 && unflushed >= kLogMax / 2) {
      flushing = unflushed;
      flushed_at = now + absl::Seconds(static_cast<double>(flushing) / static_cast<double>(disk));
      pacer.FlushBegins(flushing, now);
    }
    for (uint64_t room = load / 1000; room >= kProposal && unflushed < kLogMax; room -= kProposal) {
      if (paced && !pacer.Allows(unflushed, now)) break;
      pacer.Charge(kProposal);
      unflushed += kProposal;
      longest = std::max(longest, now - waiting.front());
      if (now > absl::Seconds(1)) longest_later = std::max(longest_later, now - waiting.front());
      taken += kProposal;
      waiting.pop_front();
      waiting.push_back(now);
    }
  }
  return {.longest_wait = longest,
          .longest_later_wait = longest_later,
          .bytes_per_second = static_cast<double>(taken) / absl::ToDoubleSeconds(end)};
}

TEST_CASE("on a disk slower than the load, all proposals wait a little and none long") {
  constexpr uint64_t kDisk = 4 * kMiB;
  const Outcome unpaced = Run(kDisk, 50 * kMiB, false);
  CHECK(unpaced.longest_wait > absl::Seconds(3));  // A whole flush.
  const Outcome paced = Run(kDisk, 50 * kMiB, true);
  CHECK(paced.longest_wait < absl::Seconds(1));
  CHECK(paced.bytes_per_second > 0.95 * unpaced.bytes_per_second);
}

TEST_CASE("a disk that is fast enough slows nobody down") {
  const Outcome paced = Run(200 * kMiB, 50 * kMiB, true);
  CHECK(paced.longest_wait < absl::Milliseconds(150));  // The first flush takes 80 ms.
  CHECK(paced.longest_later_wait < absl::Milliseconds(100));
  CHECK(paced.bytes_per_second > 0.99 * Run(200 * kMiB, 50 * kMiB, false).bytes_per_second);
}

}  // namespace
}  // namespace kv
