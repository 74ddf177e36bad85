// When a response waits for memory, and which client loses when the memory for clients is used up.
#include "server/net/http/client_memory.h"

#include <algorithm>
#include <array>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <memory>
#include <utility>
#include <vector>

namespace kv::api {
namespace {

class Connections {
 public:
  explicit Connections(size_t bytes_max) : budget_(std::make_shared<MemoryBudget>(bytes_max)) {}

  // Each of these returns the number of the connection.
  size_t OpenAnonymous(uint64_t address, int64_t bytes) {
    const size_t number = connections_.size();
    connections_.push_back(std::make_shared<ConnectionMemory>(
        budget_, address, [this, number](const auto&) { losers_.push_back(number); }));
    connections_.back()->Add(bytes);
    return number;
  }
  size_t Open(uint64_t client, int64_t bytes) {
    const size_t number = OpenAnonymous(client, 0);
    connections_.back()->SetClient(client);
    connections_.back()->Add(bytes);
    return number;
  }
  size_t OpenWithResponses(uint64_t client, int64_t bytes, bool reads = true) {
    const size_t number = Open(client, bytes);
    connections_.back()->ResizeResponse(0, bytes);
    connections_.back()->SetKeepsReading(reads);
    return number;
  }
  void Review() { budget_->Review(); }
  ConnectionMemory& operator[](size_t number) { return *connections_[number]; }
  // The connections that were told to shed memory since the last call.
  std::vector<size_t> TakeLosers() { return std::exchange(losers_, {}); }

 private:
  const std::shared_ptr<MemoryBudget> budget_;
  std::vector<std::shared_ptr<ConnectionMemory>> connections_;
  std::vector<size_t> losers_;
};

using Numbers = std::vector<size_t>;
constexpr int64_t kMib = 1 << 20;

}  // namespace

TEST_CASE("the largest holder loses, once") {
  Connections connections(1000);
  for (uint64_t client = 0; client < 9; ++client) connections.Open(client, 50);
  const size_t large = connections.Open(9, 500);
  CHECK(connections.TakeLosers().empty());
  connections[3].Add(60);
  CHECK(connections.TakeLosers() == Numbers{large});
  connections[4].Add(10);  // The large one is about to free its memory.
  CHECK(connections.TakeLosers().empty());
  connections[large].Add(-100);
  connections[large].OnShed();
  connections[4].Add(100);
  CHECK(connections.TakeLosers() == Numbers{large});
}

TEST_CASE("a client that does not read loses before a larger one that does") {
  Connections connections(1000);
  connections.Open(1, 500);
  const size_t unread = connections.Open(2, 300);
  connections[unread].SetKeepsReading(false);
  connections.Open(3, 250);
  CHECK(connections.TakeLosers() == Numbers{unread});
}

TEST_CASE("a client with many connections loses before one with a larger connection") {
  Connections connections(1000);
  const size_t large = connections.Open(1, 400);
  Numbers small;
  for (int i = 0; i < 10; ++i) small.push_back(connections.Open(2, 60));
  CHECK(connections.TakeLosers().empty());
  connections[large].Add(50);
  const Numbers losers = connections.TakeLosers();
  REQUIRE(losers.size() == 1);
  CHECK(losers[0] != large);
}

TEST_CASE("a closed connection does not lose again") {
  Connections connections(1000);
  const size_t closed = connections.Open(1, 900);
  connections[closed].Close();
  const size_t other = connections.Open(2, 150);
  CHECK(connections.TakeLosers().empty());
  connections[other].Add(900);
  CHECK(connections.TakeLosers() == Numbers{other});
}

TEST_CASE("a crowd's responses wait for room, nobody loses, and other sizes pass") {
  const auto [size, other] = GENERATE(table<int64_t, size_t>({{kMib, 60'000}, {60'000, kMib}}));
  Connections connections(300 * kMib);
  const size_t idle = connections.Open(1, 0);
  int64_t built = 0;
  for (; connections[idle].HasRoom(static_cast<size_t>(size)); built += size) {
    connections.OpenWithResponses(1, size);
  }
  CHECK(built > 59 * kMib);
  CHECK(built <= 61 * kMib);
  CHECK(connections[idle].HasRoom(other));
  CHECK(connections[idle].HasRoom(1000));
  connections.Review();
  CHECK(connections.TakeLosers().empty());
}

TEST_CASE("a late watcher passes its client's waiting watchers, as long as it reads") {
  Connections connections(350 * kMib);
  const auto has_room = [&](size_t number) {
    return connections[number].HasRoom(kMib, ResponseKind::kEvents);
  };
  const size_t early = connections.Open(1, 0);
  while (has_room(early)) connections.OpenWithResponses(1, kMib);
  const size_t late = connections.Open(1, 0);
  CHECK_FALSE(has_room(late));
  for (int review = 0; review < 2; ++review) {
    CHECK_FALSE(has_room(early));
    connections.Review();
    CHECK(has_room(late));
  }
  connections[late].ResizeResponse(0, kMib);
  CHECK_FALSE(has_room(late));
}

TEST_CASE("any number of stalled watchers leave room for their client's replies") {
  Connections connections(300 * kMib);
  int64_t built = 0;
  for (int i = 0; i < 300; ++i) {
    const size_t watcher = connections.Open(1, 0);
    if (!connections[watcher].HasRoom(kMib, ResponseKind::kEvents)) connections.Review();
    if (!connections[watcher].HasRoom(kMib, ResponseKind::kEvents)) continue;
    connections.OpenWithResponses(1, kMib);
    built += kMib;
  }
  CHECK(built == 51 * kMib);
  CHECK(connections[connections.Open(1, 0)].HasRoom(10 * kMib));
}

TEST_CASE("a client below its fair share never waits, whatever the others hold") {
  Connections connections(320 * kMib);
  connections.Open(1, 100 * kMib);
  const size_t greedy = connections.OpenWithResponses(1, 110 * kMib);
  connections.OpenWithResponses(2, 110 * kMib);
  const size_t other = connections.Open(3, 0);
  CHECK_FALSE(connections[greedy].HasRoom(kMib));
  CHECK(connections[other].HasRoom(10 * kMib));
  CHECK_FALSE(connections[other].TakeWaited());
  CHECK_FALSE(connections[other].HasRoom(20 * kMib));
  CHECK(connections[other].TakeWaited());
}

TEST_CASE("idle streams that fill the budget leave room for a response of any size") {
  Connections connections(320 * kMib);
  const size_t greedy = connections.Open(1, 290 * kMib);
  while (connections[greedy].HasRoom(kMib)) connections.OpenWithResponses(1, kMib);
  CHECK(connections[connections.Open(2, 0)].HasRoom(100 * kMib));
}

TEST_CASE("the fair shares of many clients fit the budget") {
  Connections connections(320 * kMib);
  int64_t built = 0;
  for (uint64_t client = 0; client < 1000; ++client) {
    if (!connections[connections.Open(client, 0)].HasRoom(kMib)) continue;
    connections.OpenWithResponses(client, kMib);
    built += kMib;
  }
  CHECK(built < 110 * kMib);
}

TEST_CASE("a connection takes its responses along to a new client") {
  Connections connections(320 * kMib);
  const size_t moving = connections.OpenWithResponses(1, 80 * kMib);
  const size_t first = connections.Open(1, 0);
  const size_t second = connections.Open(2, 0);
  CHECK_FALSE(connections[first].HasRoom(kMib));
  connections[moving].SetClient(2);
  CHECK(connections[first].HasRoom(kMib));
  CHECK_FALSE(connections[second].HasRoom(kMib));
}

TEST_CASE("anonymous connections give way to a larger user, but keep a sixteenth") {
  Connections connections(1600);
  const size_t user = connections.Open(1, 1000);
  for (uint64_t address = 2; address < 14; ++address) connections.OpenAnonymous(address, 50);
  CHECK(connections.TakeLosers().empty());
  connections[user].Add(10);
  Numbers losers = connections.TakeLosers();
  CHECK(losers.size() == 10);
  CHECK(std::ranges::count(losers, user) == 0);
  connections[user].Add(500);
  CHECK(connections.TakeLosers() == Numbers{user});
}

TEST_CASE("unread responses of anonymous connections make no user wait") {
  Connections connections(320 * kMib);
  const size_t stranger = connections.OpenAnonymous(1, 319 * kMib);
  connections[stranger].ResizeResponse(0, 319 * kMib);
  CHECK(connections[connections.Open(2, 0)].HasRoom(100 * kMib));
}

TEST_CASE("a new anonymous connection outlasts a flood from its own address") {
  const int64_t each = GENERATE(1000, 100'000);
  Connections connections(1'000'000);
  for (int64_t held = 0; held < 990'000 - each; held += each) connections.OpenAnonymous(1, each);
  const size_t honest = connections.OpenAnonymous(1, 1100);
  Numbers losers;
  while ((losers = connections.TakeLosers()).empty()) connections.OpenAnonymous(1, each);
  CHECK(std::ranges::count(losers, honest) == 0);
}

TEST_CASE("old anonymous connections don't lose for a flood from another address") {
  Connections connections(1'000'000);
  connections.OpenAnonymous(1, 1000);
  for (int i = 0; i < 5000; ++i) connections[connections.OpenAnonymous(2, 0)].Close();
  const size_t flood = connections.OpenAnonymous(2, 0);
  connections[flood].Add(1'000'000);
  CHECK(connections.TakeLosers() == Numbers{flood});
}

TEST_CASE("slow readers are evicted only if others wait, and if they hold most of the room") {
  Connections connections(300 * kMib);
  const size_t slow = connections.OpenWithResponses(1, 60 * kMib, /*reads=*/false);
  connections.OpenWithResponses(1, kMib, /*reads=*/false);
  const size_t fast = connections.OpenWithResponses(1, 70 * kMib);
  CHECK_FALSE(connections[fast].HasRoom(kMib));
  connections.Review();
  CHECK(connections.TakeLosers().empty());

  connections[fast].ResizeResponse(70 * kMib, 50 * kMib);
  connections[fast].Add(-20 * kMib);
  connections.Review();
  CHECK(connections.TakeLosers().empty());

  CHECK_FALSE(connections[fast].HasRoom(kMib));
  connections.Review();
  CHECK(connections.TakeLosers() == Numbers{slow});
  CHECK(connections[slow].reason() == ConnectionMemory::Reason::kSlowReader);
}

TEST_CASE("bytes that responses share count once, and their slow readers can be evicted") {
  const auto budget = std::make_shared<MemoryBudget>(30 * kMib);
  std::array<CallMemory, 40> calls;
  std::vector<std::unique_ptr<SharedTail>> tails;
  SharedTail::Buffer buffer;
  int evicted = 0;
  for (CallMemory& call : calls) {
    call.connection =
        std::make_shared<ConnectionMemory>(budget, 1, [&](const auto&) { ++evicted; });
    call.connection->SetClient(1);
    if (buffer == nullptr) buffer = SharedTail::Share(call, std::string(12 * kMib, 'x'));
    tails.emplace_back(std::make_unique<SharedTail>(call, buffer))->OnSending();
    call.connection->SetKeepsReading(false);
  }
  buffer = nullptr;
  CHECK(budget->held_bytes() == 12 * kMib);
  CHECK_FALSE(calls[0].connection->HasRoom(kMib));
  budget->Review();
  CHECK(evicted == 40);
  tails.clear();
  CHECK(budget->held_bytes() == 0);
  CHECK(calls[0].connection->response_bytes() == 0);
}

TEST_CASE("what a service holds counts until it is destroyed") {
  const auto budget = std::make_shared<MemoryBudget>(1000);
  const auto call = std::make_shared<CallMemory>();
  call->connection = std::make_shared<ConnectionMemory>(budget, 1, [](const auto&) {});
  {
    HeldMemory held(call, 400);
    CHECK(call->service_bytes == 400);
    CHECK_FALSE(held.under_pressure(0));
    held.Resize(600);
    CHECK(call->connection->bytes() == 600);
    CHECK(held.under_pressure(0));
  }
  CHECK(call->service_bytes == 0);
  CHECK(call->connection->bytes() == 0);
  CHECK_FALSE(budget->under_pressure());
  const HeldMemory internal({}, 400);  // For a request of the server to itself.
  CHECK_FALSE(internal.under_pressure(0));
}

}  // namespace kv::api
