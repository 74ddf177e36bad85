#include "base/runtime/fair_queue.h"

#include <algorithm>
#include <array>
#include <catch2/catch_test_macros.hpp>
#include <cctype>
#include <string>
#include <string_view>
#include <vector>

namespace kv {
namespace {

// Each item is the letter of its connection. A capital and its small letter share an address.
struct Letters {
  static ConnectionId From(char letter) {
    static constexpr std::array<char, 128> kSessions = {};
    return {static_cast<uint64_t>(std::tolower(letter)), &kSessions[static_cast<uint8_t>(letter)]};
  }
  void Push(std::string_view letters, uint64_t cost = 1) {
    for (const char letter : letters) queue.Push({letter, From(letter), cost});
  }
  std::string Pop(size_t count = SIZE_MAX) {
    std::string order;
    while (!queue.empty() && order.size() < count) order += queue.Pop();
    return order;
  }

  FairQueue<char> queue;
};

TEST_CASE("addresses get equal shares, however many connections and items they have") {
  Letters letters;
  letters.Push("zzzZZZbbba");
  CHECK(letters.queue.SizeOf(uint64_t{'z'}) == 6);
  CHECK(letters.queue.SizeOf(Letters::From('Z')) == 3);
  CHECK(letters.queue.SizeOf(Letters::From('A')) == 0);
  CHECK(letters.Pop() == "zbaZbzbZzZ");
}

TEST_CASE("the items of a connection keep their order, whatever they cost") {
  FairQueue<int> queue;
  queue.Push({.item = 2, .from = {}, .cost = 100});
  queue.Push({.item = 3, .from = {}, .cost = 1});
  for (const int expected : {2, 3}) CHECK(queue.Pop() == expected);
}

TEST_CASE("an item that is passed over keeps its place") {
  FairQueue<int> queue;
  for (const int item : {1, 2, 3}) queue.Push({item, {.client = static_cast<uint64_t>(item)}});
  CHECK(queue.PopFirst([](int) { return false; }) == std::nullopt);
  CHECK(queue.PopFirst([](int item) { return item > 1; }) == 2);
  for (const int expected : {1, 3}) CHECK(queue.Pop() == expected);
}

TEST_CASE("clients share the cost, not the number of items") {
  for (const char cheap : {'b', 'A'}) {
    Letters letters;
    letters.Push(std::string(100, 'a'), 10);
    letters.Push(std::string(100, cheap), 1);
    const std::string order = letters.Pop(55);
    CHECK(order.front() == cheap);
    CHECK(std::ranges::count(order, 'a') == 5);
  }
}

TEST_CASE("an expensive item does not starve while cheap ones keep coming") {
  Letters letters;
  letters.Push("x", 10);
  std::string order;
  for (int i = 0; i < 10; ++i) {
    letters.Push("c");
    order += letters.Pop(1);
  }
  CHECK(order == "cccccccccx");
}

TEST_CASE("a cheap item does not restart the wait of an expensive one of its address") {
  Letters letters;
  letters.Push("a", /*cost=*/10);
  letters.Push("bbbbbbbbbbbbbbbbbbbb");
  CHECK(letters.Pop(8) == "bbbbbbbb");
  letters.Push("A");
  CHECK(letters.Pop(4) == "Abba");
}

TEST_CASE("a client saves no credit while it is idle") {
  Letters letters;
  letters.Push("aaaaaaaa");
  letters.Pop(5);
  letters.Push("bbb");
  CHECK(letters.Pop() == "ababab");
}

TEST_CASE("a deferred connection and an address with a penalty let the others pass") {
  Letters letters;
  letters.Push("aAbc");
  letters.queue.Defer(Letters::From('a'));
  letters.queue.Defer(Letters::From('x'));  // It has no items.
  letters.queue.SetPenalty('b', 5);
  CHECK(letters.Pop() == "cAab");
  letters.Push("bc");
  CHECK(letters.Pop() == "bc");
}

TEST_CASE("removed items leave the order of the others as it was") {
  Letters letters;
  letters.Push("aAbcaAbc");
  const auto removed = letters.queue.RemoveIf([](char item) { return item == 'a' || item == 'b'; });
  CHECK(removed == std::vector{'a', 'a', 'b', 'b'});
  CHECK(letters.Pop() == "AcAc");
}

}  // namespace
}  // namespace kv
