#include "base/runtime/task.h"

#include <catch2/catch_test_macros.hpp>

#include <functional>
#include <memory>
#include <optional>
#include <thread>
#include <utility>

namespace kv {
namespace {

using NumberCallback = absl::AnyInvocable<void(absl::StatusOr<int>) &&>;

// Adds up numbers in two nested coroutines. Each frame and the last callback hold a copy of
// `token`.
struct Adder {
  Task<int> Next() {
    const std::shared_ptr<int> held = token;
    co_return co_await Await<absl::StatusOr<int>>([&](auto done) { source(std::move(done)); });
  }
  Task<int> Sum(int count, std::shared_ptr<int> first) {
    int sum = *first;
    for (int i = 0; i < count; ++i) {
      CO_ASSIGN_OR_RETURN(const int number, co_await Next());
      sum += number;
    }
    co_return sum;
  }
  void Start(int count) {
    Sum(count, token).Start([this, held = token](absl::StatusOr<int> sum) {
      result = std::move(sum);
      holders_at_end = holders();
    });
  }
  void Give(absl::StatusOr<int> number) { std::exchange(pending, nullptr)(std::move(number)); }
  long holders() const { return token.use_count() - 1; }

  std::shared_ptr<int> token = std::make_shared<int>(0);
  NumberCallback pending;
  std::function<void(NumberCallback)> source = [this](auto done) { pending = std::move(done); };
  std::optional<absl::StatusOr<int>> result;
  long holders_at_end = 0;
};

TEST_CASE("a task continues inside its callbacks, and is destroyed before it reports its result") {
  Adder adder;
  adder.Start(2);
  adder.Give(3);
  CHECK(!adder.result);
  adder.Give(4);
  CHECK(adder.result.value().value() == 7);
  CHECK(adder.holders_at_end == 1);
  CHECK(adder.holders() == 0);
}

TEST_CASE("an error ends a task") {
  Adder adder;
  adder.Start(2);
  adder.Give(absl::AbortedError("no number"));
  CHECK(absl::IsAborted(adder.result.value().status()));
  CHECK(adder.holders() == 0);
}

TEST_CASE("a task that cannot continue is destroyed with the tasks that await it") {
  Adder adder;
  SECTION("it never starts") { const Task<int> task = adder.Sum(1, adder.token); }
  SECTION("its callback is dropped at once") {
    adder.source = [](NumberCallback) {};
    adder.Start(1);
  }
  SECTION("its callback is dropped later") {
    adder.Start(1);
    CHECK(adder.holders() == 3);
    adder.pending = nullptr;
  }
  CHECK(adder.holders() == 0);
  CHECK(!adder.result);
}

TEST_CASE("callbacks that are called at once do not grow the stack of a task") {
  Adder adder;
  adder.source = [](NumberCallback done) { std::move(done)(1); };
  adder.Start(200'000);
  CHECK(adder.result.value().value() == 200'000);
}

TEST_CASE("another thread may call or drop the callback while a task suspends") {
  for (int i = 0; i < 1000; ++i) {
    const bool calls = i % 2 == 0;
    Adder adder;
    std::thread other;
    adder.source = [&](NumberCallback done) {
      other = std::thread([calls, done = std::move(done)]() mutable {
        if (calls) std::move(done)(1);
      });
      if (i % 3 == 0) other.join();
    };
    adder.Start(1);
    if (other.joinable()) other.join();
    REQUIRE(adder.result.has_value() == calls);
    REQUIRE(adder.holders() == 0);
  }
}

}  // namespace
}  // namespace kv
