#include "server/api/auth/passwords.h"

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <utility>

#include "tests/support/fake_runtime.h"

namespace kv::auth {
namespace {

// The users ann and bob have the password "right", which the shortcut knows.
struct Logins {
  Logins() {
    for (const char* user : {"ann", "bob"}) {
      passwords.Hash({}, "right", [this, user](const auto& made) { hashes[user] = made.value(); });
    }
    REQUIRE(runtime.RunUntil([&] { return hashes.size() == 2; }));
  }
  void Try(uint64_t address, const char* connection, const char* user, const std::string& password,
           api::ClientWaits client_waits = {}) {
    api::Call call;
    call.connection = {address, connection};
    call.client_waits = std::move(client_waits);
    ++waiting;
    passwords.Verify(call, user, password, hashes[user], [this, connection](const auto& result) {
      --waiting;
      answers += connection;
      if (!absl::IsUnauthenticated(result.status())) answers += result.ok() ? "+" : "-";
    });
  }
  std::string Finish() {
    REQUIRE(runtime.RunUntil([&] { return waiting == 0; }));
    return std::exchange(answers, {});
  }

  test::FakeRuntime runtime;
  PasswordHasher passwords{&runtime, 4, 1};
  std::map<std::string, std::string> hashes;
  int waiting = 0;
  // The name of each connection, with + if its password was right and - if it was not checked.
  std::string answers;
};

TEST_CASE("a hash that would take too long to check is refused") {
  Logins logins;
  CHECK(logins.passwords.CheckHash(logins.hashes["ann"]).ok());
  CHECK_FALSE(logins.passwords.CheckHash("$2b$31" + logins.hashes["ann"].substr(6)).ok());
}

TEST_CASE("a client that tries many passwords delays nobody, and gets no shortcut") {
  Logins logins;
  const char* const attacker = "a";
  for (const char* guess : {"1", "2", "3", "right"}) logins.Try(1, attacker, "ann", guess);
  logins.Try(1, "n", "ann", "typo");
  logins.Try(2, "o", "ann", "typo");
  logins.Try(1, "k", "bob", "right");
  logins.Try(3, "z", "ann", std::string("right\0more", 10));
  CHECK(logins.answers == "k+z");
  CHECK(logins.Finish() == "k+zoanaaa+");
}

TEST_CASE("guesses from the same address don't delay a known password of another user") {
  Logins logins;
  for (int i = 0; i < 20; ++i) logins.Try(1, "a", "ann", "wrong");
  logins.Try(1, "b", "bob", "right");
  CHECK(logins.answers == "b+");
  logins.Finish();
}

TEST_CASE("each guess for a user costs a hash, from whichever address it comes") {
  Logins logins;
  const auto left = std::make_shared<std::atomic<bool>>(true);
  logins.Try(1, "a", "ann", "wrong", api::ClientWaits(left));
  logins.Try(2, "b", "ann", "right", api::ClientWaits(left));
  CHECK(logins.answers.empty());
  CHECK(logins.Finish() == "ab-");
  logins.Try(2, "b", "ann", "right");
  CHECK(logins.answers == "b+");
}

TEST_CASE("an honest login overtakes the guesses of many addresses") {
  Logins logins;
  logins.Try(1000, "h", "ann", "right");
  REQUIRE(logins.Finish() == "h+");
  const auto attack = [&](int guesses) {
    for (uint64_t address = 1; address <= 20; ++address) {
      for (int i = 0; i < guesses; ++i) logins.Try(address, "a", "ann", "wrong");
    }
  };
  SECTION("from a new address, if each of them sends several") {
    attack(8);
    logins.Try(2000, "h", "ann", "right");
  }
  SECTION("from an address that has logged in before, in any case") {
    attack(1);
    logins.Try(1000, "h", "ann", "right");
  }
  CHECK(logins.Finish().starts_with("h+"));
}

}  // namespace
}  // namespace kv::auth
