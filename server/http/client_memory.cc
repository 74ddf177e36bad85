#include "server/http/client_memory.h"

#include <algorithm>
#include <cstdlib>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/mark.h"

namespace kv::api {
namespace {

// When Relieve picks a victim, a client that does not read its responses counts this many times.
constexpr int64_t kUnreadFactor = 8;
// A response of this size never waits, because it is hardly larger than the memory of its call.
constexpr int64_t kTinyBytes = 4 << 10;
// Small and large responses have separate shares of the memory, so neither waits for the other.
constexpr int64_t kSmallBytes = 64 << 10;
constexpr size_t kWaitingCallBytes = 2 << 10;

}  // namespace

void MemoryBudget::Add(int64_t bytes) {
  const int64_t held = held_bytes_.fetch_add(bytes, std::memory_order_relaxed) + bytes;
  if (bytes > 0 && held > bytes_max_) Relieve();
}

void MemoryBudget::Review() {
  const bool was_short = was_short_.exchange(false);
  if (!was_short && !has_many_responses()) {
    largest_client_bytes_ = 0;
    return;
  }
  std::vector<std::shared_ptr<ConnectionMemory>> losers;  // It outlives the lock, as in Relieve.
  {
    const MutexLock lock(mutex_);
    std::unordered_map<uint64_t, int64_t> clients;
    std::pair<int64_t, uint64_t> largest;
    // The address breaks ties, so that the choice does not depend on the hash set's order.
    std::vector<std::tuple<int64_t, uint64_t, ConnectionMemory*>> slow;
    int64_t slow_bytes = 0;
    int64_t all_bytes = 0;
    for (ConnectionMemory* each : connections_) {
      const int64_t bytes = each->response_bytes();
      const uint64_t client = each->client();
      all_bytes += bytes;
      largest = std::max(largest, {clients[client] += bytes, client});
      if (each->reads_) continue;
      slow_bytes += bytes;
      slow.emplace_back(bytes, each->address_, each);
    }
    // The connections count shared bytes several times, so take the client's part of the real size.
    const double part = static_cast<double>(largest.first) / static_cast<double>(all_bytes + 1);
    largest_client_bytes_ = static_cast<int64_t>(part * static_cast<double>(response_bytes()));
    largest_client_ = largest.second;
    // If most of the room goes to clients that read, the waiting responses get their turn anyway.
    if (!was_short || slow_bytes <= all_bytes / 2) return;
    std::ranges::sort(slow, std::greater<>());
    for (const auto& [bytes, address, connection] : slow) {
      if (slow_bytes <= std::min(all_bytes, response_bytes()) / 8) break;
      slow_bytes -= bytes;
      connections_.erase(connection);
      connection->evicted_ = true;
      if (auto loser = connection->weak_from_this().lock()) losers.push_back(std::move(loser));
    }
  }
  for (const auto& loser : losers) {
    MARK("memory.slow_reader_is_evicted");
    loser->shed_(loser);
  }
}

std::atomic<int64_t>& MemoryBudget::ShareFor(int64_t bytes) {
  return bytes <= std::min(kSmallBytes, bytes_max_ / 16) ? small_bytes_ : large_bytes_;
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

void ConnectionMemory::ResizeResponse(int64_t before, int64_t after) {
  if (before == after) return;
  response_bytes_ += after - before;
  if (before != 0) budget_->ShareFor(before) -= before;
  if (after != 0) budget_->ShareFor(after) += after;
}

bool ConnectionMemory::HasRoom(size_t bytes) const {
  MemoryBudget& budget = *budget_;
  const auto wanted = static_cast<int64_t>(bytes);
  if (wanted <= std::min(kTinyBytes, budget.bytes_max_ / 64)) return true;
  int64_t taken = budget.ShareFor(wanted);
  // Leave out the largest client, so that one client cannot make all others wait.
  if (client() != budget.largest_client_) taken -= budget.largest_client_bytes_;
  // A share is at most a third of the budget, which leaves room for copies in the sockets' buffers.
  if (taken <= std::max<int64_t>(budget.bytes_max_ - budget.held_bytes(), 0) / 2) return true;
  budget.was_short_.store(true, std::memory_order_relaxed);
  return false;
}

bool ConnectionMemory::IsBusy(size_t bytes) const {
  return std::cmp_greater(bytes, kTinyBytes) && reads_ &&
         response_bytes() > budget_->bytes_max_ / 8;
}

size_t WaitingBytes(const std::weak_ptr<CallMemory>& call) {
  const std::shared_ptr<CallMemory> memory = call.lock();
  if (memory == nullptr) return kWaitingCallBytes;
  return kWaitingCallBytes + memory->request_bytes + static_cast<size_t>(memory->service_bytes);
}

void HeldMemory::Resize(size_t bytes) {
  const auto before = static_cast<int64_t>(std::exchange(bytes_, bytes));
  const int64_t more = static_cast<int64_t>(bytes) - before;
  if (call_ == nullptr || more == 0) return;
  if (use_ == Use::kResponses) call_->connection->ResizeResponse(before, before + more);
  call_->service_bytes.fetch_add(more, std::memory_order_relaxed);
  call_->connection->Add(more);
}

SharedTail::Buffer SharedTail::Share(const CallMemory& call, std::string bytes) {
  const auto count = [budget = call.connection->budget_](int64_t more) {
    budget->ShareFor(std::abs(more)) += more;
    budget->Add(more);
  };
  count(std::ssize(bytes));
  return {new std::string(std::move(bytes)), [count](const std::string* buffer) {
            count(-std::ssize(*buffer));
            delete buffer;
          }};
}

// The reserve counts for the same share as the response.
SharedTail::SharedTail(const CallMemory& call, Buffer buffer)
    : connection_(call.connection),
      buffer_(std::move(buffer)),
      reserved_bytes_(std::min<int64_t>(std::ssize(*buffer_), kSmallBytes + 1)) {
  connection_->response_bytes_ += std::ssize(*buffer_);
  connection_->ResizeResponse(0, reserved_bytes_);
  connection_->Add(reserved_bytes_);
}

SharedTail::~SharedTail() {
  OnSending();
  connection_->response_bytes_ -= std::ssize(*buffer_);
}

void SharedTail::OnSending() {
  if (reserved_bytes_ == 0) return;
  connection_->ResizeResponse(reserved_bytes_, 0);
  connection_->Add(-std::exchange(reserved_bytes_, 0));
}

}  // namespace kv::api
