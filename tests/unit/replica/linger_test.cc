#include "server/replica/linger.h"

#include <catch2/catch_test_macros.hpp>

namespace kv {
namespace {

TEST_CASE("up to three clients that wait for each response never wait for each other") {
  Linger linger;
  CHECK_FALSE(linger.Until(1000, 0, absl::Seconds(1)));  // A burst, two ticks ago.
  linger.OnTick();
  linger.OnTick();
  for (const size_t sent : {0U, 1U, 2U, 0U}) CHECK_FALSE(linger.Until(1, sent, absl::Seconds(2)));
}

TEST_CASE("a batch waits for half of the clients, and not longer than the limit") {
  Linger linger;
  const absl::Duration start = absl::Seconds(1);
  const absl::Duration limit = start + Linger::kTimeMax;
  CHECK(linger.Until(1, 15, start) == limit);
  CHECK(linger.Until(7, 0, start + Linger::kTimeMax / 2) == limit);
  SECTION("the clients come") { CHECK_FALSE(linger.Until(8, 0, start + Linger::kTimeMax / 2)); }
  SECTION("they do not") { CHECK_FALSE(linger.Until(7, 0, limit)); }
  CHECK(linger.Until(1, 8, limit) == limit + Linger::kTimeMax);
}

}  // namespace
}  // namespace kv
