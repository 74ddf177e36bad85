#include "base/runtime/busy_poll.h"

#include <sys/eventfd.h>

#include <algorithm>
#include <array>
#include <catch2/catch_test_macros.hpp>
#include <vector>

#include "base/descriptor.h"

namespace kv {
namespace {

constexpr absl::Duration kPollLimit = absl::Microseconds(200);

struct Polls {
  int successful = 0;
  int in_vain = 0;
  absl::Duration time;
};

// Repeats the pattern of waits, given in microseconds. With `displaced`, another thread takes the
// processor for that long whenever this one polls.
Polls RepeatWaits(PollBalance& balance, int repeats, const std::vector<int>& pattern,
                  absl::Duration displaced = absl::ZeroDuration()) {
  Polls polls;
  for (int repeat = 0; repeat < repeats; ++repeat) {
    for (const int microseconds : pattern) {
      const absl::Duration wait = absl::Microseconds(microseconds);
      absl::Duration polled;
      if (balance.polls()) {
        polled = std::max(std::min(wait, kPollLimit), displaced);
        ++(polled < kPollLimit ? polls.successful : polls.in_vain);
      }
      polls.time += polled;
      balance.Record(kPollLimit, std::max(wait, polled), polled);
    }
  }
  return polls;
}

}  // namespace

TEST_CASE("a thread polls while its waits are short, and stops when they become long") {
  PollBalance balance;
  CHECK(RepeatWaits(balance, 1000, {100'000, 150, 30}).time == absl::ZeroDuration());
  CHECK(RepeatWaits(balance, 100'000, {80}).successful >= 99'980);
  CHECK(RepeatWaits(balance, 1000, {100'000}).time == kPollLimit);
}

TEST_CASE("a rare long wait does not end polling") {
  PollBalance balance;
  std::vector<int> pattern(20, 80);
  pattern.push_back(5000);
  CHECK(RepeatWaits(balance, 100, pattern).successful >= 1990);
}

TEST_CASE("waits that are a little too long cause few polls") {
  PollBalance balance;
  CHECK(RepeatWaits(balance, 1000, {300}).in_vain <= 120);
  CHECK(RepeatWaits(balance, 1000, {50, 600}).in_vain <= 130);
}

TEST_CASE("a thread seldom polls while others need the processor, and begins again afterwards") {
  PollBalance balance;
  CHECK(RepeatWaits(balance, 10'000, {80}, absl::Milliseconds(3)).in_vain <= 100);
  RepeatWaits(balance, 10'000, {80}, absl::Seconds(10));
  CHECK(RepeatWaits(balance, 2000, {80}).successful >= 990);
}

TEST_CASE("a wait with polling returns each event once, and ends at its timeout") {
  const Descriptor epoll(epoll_create1(0));
  const Descriptor signal(eventfd(0, 0));
  epoll_event watched{.events = EPOLLIN | EPOLLET, .data = {.u64 = 7}};
  REQUIRE(epoll_ctl(epoll.get(), EPOLL_CTL_ADD, signal.get(), &watched) == 0);
  BusyPoll poll;
  std::array<epoll_event, 4> events{};
  for (int round = 1; round <= 100; ++round) {
    REQUIRE(eventfd_write(signal.get(), 1) == 0);
    REQUIRE(poll.Wait(epoll.get(), events, -1, /*may_poll=*/true) == 1);
    CHECK(uint64_t{events[0].data.u64} == 7);
    if (round % 20 == 0) CHECK(poll.Wait(epoll.get(), events, 1, /*may_poll=*/true) == 0);
  }
}

}  // namespace kv
