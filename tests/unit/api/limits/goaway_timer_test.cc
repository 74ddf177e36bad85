#include "server/api/limits/goaway_timer.h"

#include <catch2/catch_test_macros.hpp>

namespace kv::api {

TEST_CASE("one GOAWAY follows 20 s of unreadiness, and another only after a minute of health") {
  GoAwayTimer timer;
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

TEST_CASE("a GOAWAY follows each 20 s without a leader, and none follows an election") {
  GoAwayTimer timer;
  const auto sent = [&](int seconds) {
    int count = 0;
    for (int i = 0; i <= seconds; ++i) count += timer.DueWithoutLeader(absl::Seconds(i)) ? 1 : 0;
    return count;
  };
  CHECK(sent(19) == 0);
  CHECK(sent(19) == 0);
  CHECK(sent(65) == 3);
  CHECK(sent(20) == 1);
}

}  // namespace kv::api
