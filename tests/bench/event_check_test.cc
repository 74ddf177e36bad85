#include "tests/bench/event_check.h"

#include <catch2/catch_test_macros.hpp>

namespace kv::bench {

TEST_CASE("the benchmark notices lost, repeated and wrong events") {
  const Change first{.revision = 5, .previous = 2};
  const Change second{.revision = 7, .previous = 5};
  const Changes written = {first, second};
  CHECK(CheckEvents(written, written).empty());
  CHECK(CheckEvents(written, {second}) == "lost the event of revision 5");
  CHECK(CheckEvents(written, {first}) == "lost the event of revision 7");
  const std::string wrong = "got a repeated or wrong event at revision 7";
  CHECK(CheckEvents(written, {first, second, second}) == wrong);
  CHECK(CheckEvents(written, {first, {.revision = 7, .previous = 2}}) == wrong);
}

}  // namespace kv::bench
