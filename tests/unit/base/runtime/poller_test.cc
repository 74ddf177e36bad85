#include "base/runtime/poller.h"

#include <catch2/catch_test_macros.hpp>

#include <stdexcept>

#include "base/check.h"

namespace kv {

TEST_CASE("a socket that cannot be watched fails a check") {
  const CheckHook before = std::exchange(
      TheCheckHook(), [](std::string_view text) { throw std::runtime_error(std::string(text)); });
  CHECK_THROWS(std::make_shared<Poller>()->Watch(-1, EPOLLIN, [](uint32_t) {}));
  TheCheckHook() = before;
}

}  // namespace kv
