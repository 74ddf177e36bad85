#include "server/api/limits/goaway_timer.h"

#include <catch2/catch_test_macros.hpp>
#include <vector>

namespace kv::api {

TEST_CASE("one GOAWAY follows 20 s of unreadiness, and another only after a minute of health") {
  GoAwayTimer timer(absl::Seconds(1));
  int now = 0;
  const auto sent = [&](bool keeps_up, int seconds) {
    int count = 0;
    for (int i = 0; i < seconds; ++i) count += timer.Due(keeps_up, absl::Seconds(++now)) ? 1 : 0;
    return count;
  };
  CHECK(sent(false, 19) == 0);
  CHECK(sent(true, 1) == 0);
  CHECK(sent(false, 19) == 0);
  CHECK(sent(false, 600) == 1);
  CHECK(sent(true, 30) == 0);
  CHECK(sent(false, 600) == 0);
  CHECK(sent(true, 70) == 0);
  CHECK(sent(false, 22) == 1);
}

namespace {

// Returns the seconds at which a GOAWAY is due during an outage of this length.
std::vector<int> GoAwaysWithoutLeader(GoAwayTimer& timer, int seconds) {
  std::vector<int> due;
  for (int i = 0; i <= seconds; ++i) {
    if (timer.DueWithoutLeader(absl::Seconds(i))) due.push_back(i);
  }
  return due;
}

}  // namespace

TEST_CASE("a GOAWAY follows 6 s without a leader and is repeated, but none follows an election") {
  GoAwayTimer timer(absl::Seconds(1));
  CHECK(GoAwaysWithoutLeader(timer, 5).empty());
  CHECK(GoAwaysWithoutLeader(timer, 5).empty());
  CHECK(GoAwaysWithoutLeader(timer, 65) == std::vector{6, 12, 24, 44, 64});
  CHECK(GoAwaysWithoutLeader(timer, 6) == std::vector{6});
}

TEST_CASE("a long election timeout postpones the GOAWAY, and a short one doesn't advance it") {
  GoAwayTimer slow(absl::Seconds(5));
  CHECK(GoAwaysWithoutLeader(slow, 50) == std::vector{30, 50});
  GoAwayTimer fast(absl::Milliseconds(100));
  CHECK(GoAwaysWithoutLeader(fast, 6) == std::vector{6});
}

}  // namespace kv::api
