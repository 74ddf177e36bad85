// When a response waits for memory, and which client loses when the memory for clients is used up.
#include "server/http/client_memory.h"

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

  // Returns the number of the connection.
  size_t Open(uint64_t client, int64_t bytes) {
    const size_t number = connections_.size();
    connections_.push_back(std::make_shared<ConnectionMemory>(
        budget_, client, [this, number](const auto&) { losers_.push_back(number); }));
    connections_.back()->Add(bytes);
    return number;
  }
  size_t OpenWithResponses(uint64_t client, int64_t bytes, bool reads = true) {
    const size_t number = Open(client, bytes);
    connections_.back()->ResizeResponse(0, bytes);
    connections_.back()->SetReads(reads);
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
  connections[unread].SetReads(false);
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
  CHECK(built > 99 * kMib);
  CHECK(built <= 101 * kMib);
  CHECK(connections[idle].HasRoom(other));
  CHECK(connections[idle].HasRoom(1000));
  connections.Review();
  CHECK(connections.TakeLosers().empty());
}

TEST_CASE("the responses of one client leave room for those of others") {
  Connections connections(300 * kMib);
  const size_t greedy = connections.OpenWithResponses(1, 140 * kMib);
  const size_t other = connections.Open(2, 0);
  connections.Review();
  CHECK_FALSE(connections[greedy].HasRoom(kMib));
  CHECK(connections[other].HasRoom(kMib));
}

TEST_CASE("slow readers are evicted only if others wait, and if they hold most of the room") {
  Connections connections(300 * kMib);
  const size_t slow = connections.OpenWithResponses(1, 60 * kMib, /*reads=*/false);
  const size_t slow_and_small = connections.OpenWithResponses(1, kMib, /*reads=*/false);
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
  CHECK(connections[slow].evicted());
  CHECK_FALSE(connections[slow_and_small].evicted());
}

TEST_CASE("bytes that responses share count once, and their slow readers can be evicted") {
  const auto budget = std::make_shared<MemoryBudget>(30 * kMib);
  std::array<CallMemory, 40> calls;
  std::vector<std::unique_ptr<SharedTail>> tails;
  SharedTail::Buffer buffer;
  for (CallMemory& call : calls) {
    call.connection = std::make_shared<ConnectionMemory>(budget, 1, [](const auto&) {});
    if (buffer == nullptr) buffer = SharedTail::Share(call, std::string(12 * kMib, 'x'));
    tails.emplace_back(std::make_unique<SharedTail>(call, buffer))->OnSending();
    call.connection->SetReads(false);
  }
  buffer = nullptr;
  CHECK(budget->held_bytes() == 12 * kMib);
  CHECK_FALSE(calls[0].connection->HasRoom(kMib));
  budget->Review();
  CHECK(std::ranges::count_if(calls, [](const auto& c) { return c.connection->evicted(); }) == 40);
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
    CHECK_FALSE(held.crowded(0));
    held.Resize(600);
    CHECK(call->connection->bytes() == 600);
    CHECK(held.crowded(0));
  }
  CHECK(call->service_bytes == 0);
  CHECK(call->connection->bytes() == 0);
  CHECK_FALSE(budget->crowded());
  const HeldMemory internal({}, 400);  // For a request of the server to itself.
  CHECK_FALSE(internal.crowded(0));
}

}  // namespace kv::api
