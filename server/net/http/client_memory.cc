#include "server/net/http/client_memory.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "base/coverage.h"

namespace kv::api {
namespace {

// Anonymous connections may always keep 1/16 of the budget.
constexpr int64_t kAnonymousShareDivisor = 16;
constexpr int64_t kResponseShareDivisor = 8;  // Responses may always use 1/8 of the budget.
// When the budget is full and the largest client is chosen for eviction, a slow reader's memory is
// multiplied by this factor.
constexpr int64_t kSlowReaderWeight = 8;
// A response up to this size is never delayed, because keeping its call waiting would take about as
// much memory as the response itself.
constexpr int64_t kTinyBytes = 4 << 10;
constexpr int64_t kSmallBytes = 64 << 10;
// A connection passes others only while it has at most this much unread, so a stalled one gains
// little.
constexpr int64_t kPassingUnreadBytesMax = 512 << 10;
constexpr size_t kWaitingCallBytes = 2 << 10;

}  // namespace

void MemoryBudget::Add(int64_t bytes) {
  const int64_t held = held_bytes_.fetch_add(bytes, std::memory_order_relaxed) + bytes;
  if (bytes > 0 && held > bytes_max_) Enforce(/*evict_slow_readers=*/false);
}

void MemoryBudget::Review() {
  const bool response_waited = response_waited_.exchange(false);
  if (response_waited) Enforce(/*evict_slow_readers=*/true);
  const MutexLock lock(mutex_);
  // Watchers that stall together begin to wait within a few reviews, so only a few of them pass.
  if (const int64_t newest = newest_waiter_.exchange(-1); newest >= 0) {
    const auto waiter = std::ranges::find(connections_, newest, &ConnectionMemory::serial_);
    if (waiter != connections_.end()) (*waiter)->may_pass_ = true;
  }
  std::erase_if(clients_, [](const auto& client) { return client.second.use_count() == 1; });
}

void MemoryBudget::Enforce(bool evict_slow_readers) {
  Victims victims;  // Must outlive the lock, because ~ConnectionMemory locks `mutex_`.
  {
    const MutexLock lock(mutex_);
    if (evict_slow_readers) PickSlowReaders(victims);
    int64_t anonymous = 0;
    int64_t others = 0;
    for (const ConnectionMemory* each : connections_) {
      if (each->anonymous()) {
        anonymous += each->bytes();
      } else {
        others += each->bytes();
      }
    }
    // Anonymous connections are evicted until half of the budget is free or they are down to their
    // guaranteed share. Other connections are evicted only if the total still exceeds the budget.
    const int64_t anonymous_max =
        std::max(bytes_max_ / 2 - others, bytes_max_ / kAnonymousShareDivisor);
    PickLargest(/*anonymous=*/true, anonymous - anonymous_max, victims);
    PickLargest(/*anonymous=*/false, others + std::min(anonymous, anonymous_max) - bytes_max_,
                victims);
  }
  for (const auto& victim : victims) victim->shed_(victim);
}

void MemoryBudget::PickSlowReaders(Victims& victims) {
  // The serial number breaks ties, so that the choice does not depend on the hash set's order.
  std::vector<std::tuple<int64_t, int64_t, ConnectionMemory*>> slow;
  int64_t slow_bytes = 0;
  int64_t all_bytes = 0;
  for (ConnectionMemory* each : connections_) {
    if (each->anonymous()) continue;  // Anonymous connections never make other responses wait.
    const int64_t bytes = each->response_bytes();
    all_bytes += bytes;
    if (each->keeps_reading_) continue;
    slow_bytes += bytes;
    slow.emplace_back(bytes, each->serial_, each);
  }
  // Evict nobody if clients that keep reading hold most of the response memory, because they will
  // soon free it for the waiting responses.
  if (slow_bytes <= all_bytes / 2) return;
  std::ranges::sort(slow, std::greater<>());
  for (const auto& [bytes, serial, connection] : slow) {
    // Stop once the remaining slow readers hold at most 1/8 of the response memory.
    if (slow_bytes <= std::min(all_bytes, response_bytes()) / 8) break;
    COVER("memory.slow_reader_is_evicted");
    slow_bytes -= bytes;
    connections_.erase(connection);
    connection->reason_ = ConnectionMemory::Reason::kSlowReader;
    if (auto victim = connection->weak_from_this().lock()) victims.push_back(std::move(victim));
  }
}

// Repeatedly picks the largest connection of the largest client, until `excess` bytes are covered.
void MemoryBudget::PickLargest(bool anonymous, int64_t excess, Victims& victims) {
  if (excess <= 0) return;
  using enum ConnectionMemory::Reason;
  std::vector<std::tuple<int64_t, int64_t, ConnectionMemory*>> ranked;
  for (ConnectionMemory* each : connections_) {
    if (each->anonymous() == anonymous) ranked.emplace_back(each->Weight(), each->serial_, each);
  }
  // Replace each connection's weight with a running total that includes the same client's lighter
  // connections. That total is what the client still holds when this connection is next to go.
  std::ranges::sort(ranked);
  std::unordered_map<uint64_t, int64_t> clients;
  for (auto& [rank, serial, connection] : ranked) {
    // For anonymous connections, sum bytes instead of weights. Their weight grows with age, which
    // should decide only among connections from the same address, not between addresses.
    int64_t& client_total = clients[connection->client()];
    client_total += anonymous ? connection->bytes() : rank;
    rank = client_total;
  }
  std::ranges::sort(ranked, std::greater<>());
  for (const auto& [rank, serial, connection] : ranked) {
    if (excess <= 0) break;
    excess -= connection->bytes();
    connections_.erase(connection);
    connection->reason_ = anonymous ? kAnonymous : kLargestHolder;
    if (auto victim = connection->weak_from_this().lock()) victims.push_back(std::move(victim));
  }
}

// Returns the index into Responses: 0 for a small response, 1 for a large one.
size_t MemoryBudget::SizeClass(int64_t bytes) const {
  return bytes <= std::min(kSmallBytes, bytes_max_ / 16) ? 0 : 1;
}

// Adds `more` bytes, which may be negative, to the client's unread responses and to the totals.
// `client` is null for an anonymous connection, whose responses are not counted.
void MemoryBudget::CountResponses(Responses* client, size_t size_class, int64_t more) {
  if (client == nullptr || more == 0) return;
  responses_[size_class] += more;
  const int64_t before = (*client)[size_class].fetch_add(more);
  if (before == 0) ++recipients_[size_class];
  if (before + more == 0) --recipients_[size_class];
}

void MemoryBudget::AddCandidate(ConnectionMemory* connection) {
  const MutexLock lock(mutex_);
  connections_.insert(connection);
}

void MemoryBudget::RemoveCandidate(ConnectionMemory* connection) {
  const MutexLock lock(mutex_);
  connections_.erase(connection);
}

ConnectionMemory::ConnectionMemory(std::shared_ptr<MemoryBudget> budget, uint64_t address,
                                   Shed shed)
    : budget_(std::move(budget)),
      serial_(budget_->connections_opened_++),
      shed_(std::move(shed)),
      client_(address) {
  budget_->AddCandidate(this);
}

// Returns the connection's eviction priority; the heaviest goes first. An anonymous connection gets
// heavier with age, measured in connections opened since. Legitimate clients authenticate quickly,
// so they outlast a connection flood, even one that comes from the same address.
int64_t ConnectionMemory::Weight() const {
  constexpr int64_t kAgeMax = 1 << 20;
  if (anonymous_) return bytes() * std::min(budget_->connections_opened_ - serial_, kAgeMax);
  return keeps_reading_ ? bytes() : kSlowReaderWeight * bytes();
}

void ConnectionMemory::SetClient(uint64_t client) {
  std::shared_ptr<MemoryBudget::Responses> total;
  {
    const MutexLock lock(budget_->mutex_);
    auto& entry = budget_->clients_[client];
    if (entry == nullptr) entry = std::make_shared<MemoryBudget::Responses>();
    total = entry;
  }
  const MutexLock lock(mutex_);
  for (size_t size_class = 0; size_class < responses_.size(); ++size_class) {
    budget_->CountResponses(client_responses_.get(), size_class, -responses_[size_class]);
    budget_->CountResponses(total.get(), size_class, responses_[size_class]);
  }
  client_responses_ = std::move(total);
  client_ = client;
  anonymous_ = false;
}

void ConnectionMemory::Add(int64_t bytes) {
  service_bytes_.fetch_add(bytes, std::memory_order_relaxed);
  budget_->Add(bytes);
}

void ConnectionMemory::ResizeResponse(int64_t before, int64_t after) {
  if (before == after) return;
  const MutexLock lock(mutex_);
  const size_t new_class = budget_->SizeClass(after);
  responses_[new_class] += after;
  budget_->CountResponses(client_responses_.get(), new_class, after);
  const size_t old_class = budget_->SizeClass(before);
  responses_[old_class] -= before;
  budget_->CountResponses(client_responses_.get(), old_class, -before);
}

bool ConnectionMemory::HasRoom(size_t bytes, ResponseKind kind) {
  MemoryBudget& budget = *budget_;
  const auto wanted = static_cast<int64_t>(bytes);
  if (wanted <= std::min(kTinyBytes, budget.bytes_max_ / 64)) return true;
  const size_t size_class = budget.SizeClass(wanted);
  const std::shared_ptr<MemoryBudget::Responses> client = client_responses();
  // An anonymous connection never waits. It is closed instead if it holds too much.
  if (client == nullptr) return true;
  const int64_t own = (*client)[size_class];
  const int64_t reserve = budget.bytes_max_ / kResponseShareDivisor;
  const int64_t fair_share = reserve / (std::max(budget.recipients_[size_class].load(), 0) + 1);
  // `own` is also part of the total, so it counts again: the more a client holds, the sooner it
  // waits (Choudhury and Hahne, "Dynamic queue length thresholds", 1998). If nothing else uses the
  // budget, a client's replies wait once it holds 1/5 of the budget. Its events wait at 1/8, or at
  // 1/6 if they may pass.
  const bool is_events = kind == ResponseKind::kEvents;
  const bool passes = may_pass_ && response_bytes() <= kPassingUnreadBytesMax;
  const int64_t penalty = is_events ? own * (passes ? 3 : 5) / 2 : own;
  const int64_t room = std::max((budget.bytes_max_ - budget.held_bytes()) / 2, reserve);
  const bool fits = own + wanted <= fair_share || penalty + budget.responses_[size_class] <= room;
  if (is_events && !may_pass_) {
    const bool waited_before = events_wait_.exchange(!fits);
    if (!fits && !waited_before) budget.newest_waiter_ = serial_;
  }
  if (fits) return true;
  waited_ = true;
  budget.response_waited_ = true;
  return false;
}

bool ConnectionMemory::IsBusy(size_t bytes) const {
  return std::cmp_greater(bytes, kTinyBytes) && keeps_reading_ &&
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
  ConnectionMemory& connection = *call.connection;
  const auto count = [budget = connection.budget_, client = connection.client_responses(),
                      size_class = connection.budget_->SizeClass(std::ssize(bytes))](int64_t more) {
    budget->CountResponses(client.get(), size_class, more);
    budget->Add(more);
  };
  count(std::ssize(bytes));
  return {new std::string(std::move(bytes)), [count](const std::string* buffer) {
            count(-std::ssize(*buffer));
            delete buffer;
          }};
}

// Reserves memory for the copy of the buffer that will go into the socket. The socket takes only a
// part at a time, so reserve at most kSmallBytes + 1, which still counts as a large response.
SharedTail::SharedTail(const CallMemory& call, Buffer buffer)
    : connection_(call.connection),
      buffer_(std::move(buffer)),
      reserved_bytes_(std::min<int64_t>(std::ssize(*buffer_), kSmallBytes + 1)) {
  connection_->shared_bytes_ += std::ssize(*buffer_);
  connection_->ResizeResponse(0, reserved_bytes_);
  connection_->Add(reserved_bytes_);
}

SharedTail::~SharedTail() {
  OnSending();
  connection_->shared_bytes_ -= std::ssize(*buffer_);
}

void SharedTail::OnSending() {
  if (reserved_bytes_ == 0) return;
  connection_->ResizeResponse(reserved_bytes_, 0);
  connection_->Add(-std::exchange(reserved_bytes_, 0));
}

}  // namespace kv::api
