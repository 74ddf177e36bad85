#include "server/auth/passwords.h"

#include <catch2/catch_test_macros.hpp>

#include "tests/replica/fake_runtime.h"

namespace kv::auth {
namespace {

TEST_CASE("a client that tries many passwords delays nobody, and gets no shortcut") {
  test::FakeRuntime runtime;
  Passwords passwords(&runtime, 4, 1);
  std::string hash;
  passwords.Hash({}, "right", [&](absl::StatusOr<std::string> made) { hash = made.value(); });
  REQUIRE(runtime.RunUntil([&] { return !hash.empty(); }));
  CHECK(passwords.CheckHash(hash).ok());
  CHECK_FALSE(passwords.CheckHash("$2b$31" + hash.substr(6)).ok());

  std::string answers;  // The name of each connection, and + if its password was right.
  const auto verify = [&](uint64_t address, const char* connection, const std::string& password) {
    api::Call call;
    call.connection = {address, connection};
    passwords.Verify(call, password, hash, [&answers, connection](const auto& result) {
      answers += std::string(connection) + (result.ok() ? "+" : "");
    });
  };
  const char* const attacker = "a";
  for (const char* guess : {"1", "2", "3", "right"}) verify(1, attacker, guess);
  verify(1, "n", "typo");
  verify(2, "o", "typo");
  verify(1, "k", "right");
  verify(3, "z", std::string("right\0more", 10));
  CHECK(answers == "k+z");
  REQUIRE(runtime.RunUntil([&] { return answers.ends_with("a+"); }));
  CHECK(answers == "k+zaonaaa+");
}

}  // namespace
}  // namespace kv::auth
