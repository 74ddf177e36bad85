#include "server/http/client_memory.h"

#include <algorithm>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/mark.h"

namespace kv::api {
namespace {

// When Relieve picks a victim, a client that does not read its responses counts this many times.
constexpr int64_t kUnreadFactor = 8;

}  // namespace

void MemoryBudget::Add(int64_t bytes) {
  const int64_t held = held_bytes_.fetch_add(bytes, std::memory_order_relaxed) + bytes;
  if (bytes > 0 && held > bytes_max_) Relieve();
}

void MemoryBudget::Enter(ConnectionMemory* connection) {
  const MutexLock lock(mutex_);
  connections_.insert(connection);
}

void MemoryBudget::Leave(ConnectionMemory* connection) {
  const MutexLock lock(mutex_);
  connections_.erase(connection);
}

void MemoryBudget::Relieve() {
  // `losers` outlives the lock, because ~ConnectionMemory locks `mutex_`.
  std::vector<std::shared_ptr<ConnectionMemory>> losers;
  {
    const MutexLock lock(mutex_);
    std::unordered_map<uint64_t, int64_t> clients;  // The total weight of each client.
    int64_t excess = -bytes_max_;
    for (const ConnectionMemory* each : connections_) {
      excess += each->bytes();
      clients[each->client()] += each->Weight();
    }
    // Rank by the total per client first, so a client cannot hide behind many small connections.
    if (MUTANT("budget.clients_not_counted")) clients.clear();
    // The client address breaks ties, so that the choice does not depend on the hash set's order.
    const auto weight = [&clients](const ConnectionMemory* each) {
      return std::tuple(clients[each->client()], each->Weight(), each->address_);
    };
    while (excess > 0 && !connections_.empty()) {
      ConnectionMemory* const heaviest = *std::ranges::max_element(connections_, {}, weight);
      connections_.erase(heaviest);
      excess -= heaviest->bytes();
      clients[heaviest->client()] -= heaviest->Weight();
      if (auto loser = heaviest->weak_from_this().lock()) losers.push_back(std::move(loser));
    }
  }
  for (auto& loser : losers) {
    const ConnectionMemory& connection = *loser;
    if (MUTANT("memory.unread_responses_are_kept") && !connection.reads_) continue;
    connection.shed_(std::move(loser));
  }
}

ConnectionMemory::ConnectionMemory(std::shared_ptr<MemoryBudget> budget, uint64_t address,
                                   Shed shed)
    : budget_(std::move(budget)), address_(address), shed_(std::move(shed)) {
  budget_->Enter(this);
}

int64_t ConnectionMemory::Weight() const {
  return reads_.load(std::memory_order_relaxed) ? bytes() : kUnreadFactor * bytes();
}

void ConnectionMemory::Add(int64_t bytes) {
  service_bytes_.fetch_add(bytes, std::memory_order_relaxed);
  budget_->Add(bytes);
}

void HeldMemory::Resize(size_t bytes) {
  if (call_ == nullptr || bytes == bytes_) return;
  const int64_t more = static_cast<int64_t>(bytes) - static_cast<int64_t>(bytes_);
  bytes_ = bytes;
  call_->service_bytes.fetch_add(more, std::memory_order_relaxed);
  call_->connection->Add(more);
}

}  // namespace kv::api
