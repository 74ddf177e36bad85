#include "server/api/limits/throttle.h"

#include <algorithm>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <memory>
#include <string>
#include <utility>
#include <vector>

namespace kv::api {
namespace {

constexpr uint64_t kLarge = Throttle::kCostMax;
constexpr int kManyCommands = 30'000;

// Commands that get their tickets and keep them until the test ends them.
struct Commands {
  Throttle throttle;
  std::string begun;  // One letter each; in brackets: without a ticket.
  std::vector<Throttle::Ticket> held;

  Commands() = default;
  ~Commands() {
    while (!held.empty()) EndFirst();
  }
  Commands(const Commands&) = delete;
  Commands& operator=(const Commands&) = delete;

  void Take(char name, uint64_t cost, ClientWaits client_waits = {}) {
    Call call;
    call.connection.client = static_cast<unsigned char>(name);
    call.client_waits = std::move(client_waits);
    throttle.Acquire(call, cost, [this, name](Throttle::Ticket ticket) {
      begun += ticket == nullptr ? std::string{'(', name, ')'} : std::string(1, name);
      if (ticket != nullptr) held.push_back(std::move(ticket));
    });
  }
  void EndFirst() {
    // Its end may begin others, which are added to `held`.
    const Throttle::Ticket ended = std::move(held.front());
    held.erase(held.begin());
  }
};

}  // namespace

TEST_CASE("commands run together until they cost too much") {
  Commands commands;
  commands.Take('a', kLarge / 2);
  commands.Take('b', kLarge / 2);
  commands.Take('c', 1);
  CHECK(commands.begun == "ab");
  commands.EndFirst();
  CHECK(commands.begun == "abc");
}

TEST_CASE("a command above the limit runs alone, and cheap ones overtake it") {
  Commands commands;
  commands.Take('a', 1);
  commands.Take('b', 10 * kLarge);
  commands.Take('c', 5 * kLarge);
  commands.Take('d', 1);
  CHECK(commands.begun == "ad");
  commands.EndFirst();
  CHECK(commands.begun == "ad");
  commands.EndFirst();
  CHECK(commands.begun == "adc");
  commands.EndFirst();
  CHECK(commands.begun == "adcb");
  commands.EndFirst();
  CHECK(commands.held.empty());
}

TEST_CASE("an expensive command begins although cheaper ones keep coming") {
  Commands commands;
  commands.Take('a', kLarge);
  commands.Take('X', 10 * kLarge);
  int passed = 0;
  while (commands.begun.find('X') == std::string::npos && passed < 100) {
    commands.Take('c', kLarge);
    commands.EndFirst();
    ++passed;
  }
  CHECK(passed <= 11);
}

TEST_CASE("commands of clients that have left do not pile up, and others keep their places") {
  Commands commands;
  const auto left = std::make_shared<std::atomic<bool>>(true);
  commands.Take('a', kLarge);
  commands.Take('b', kLarge);
  for (int i = 0; i < kManyCommands; ++i) commands.Take('x', kLarge, ClientWaits(left));
  CHECK(std::ranges::count(commands.begun, 'x') > kManyCommands - 1000);
  commands.EndFirst();
  CHECK(commands.begun.back() == 'b');
  commands.EndFirst();
  CHECK(std::ranges::count(commands.begun, '(') == kManyCommands);
  CHECK(commands.held.empty());
}

TEST_CASE("a long queue of commands is served completely, and needs no stack") {
  Throttle throttle;
  Throttle::Ticket first;
  throttle.Acquire({}, kLarge, [&first](Throttle::Ticket ticket) { first = std::move(ticket); });
  size_t depth = 0;
  size_t deepest = 0;
  int begun = 0;
  for (int i = 0; i < kManyCommands; ++i) {
    throttle.Acquire({}, kLarge, [&](Throttle::Ticket ticket) {
      deepest = std::max(deepest, ++depth);
      ++begun;
      ticket.reset();
      --depth;
    });
  }
  first.reset();
  CHECK(begun == kManyCommands);
  CHECK(deepest == 1);
}

}  // namespace kv::api
