// Counts the memory that clients make this member hold, and decides which client loses when that is
// too much.
//
//   MemoryBudget      all connections of a server together
//   ConnectionMemory  one connection
//   CallMemory        one call
//   HeldMemory        what a service holds for a call
//
// The transport counts requests until their service has responded, responses until the client has
// taken them, idle streams, and the socket's buffers in the kernel. A service counts what else it
// holds with HeldMemory.
//
// No request is refused because other clients hold much. When the budget is used up, the client
// that holds the most loses its heaviest call or connection. A client that does not read its
// responses counts several times. So clients that hold little are never affected.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <unordered_set>

#include "absl/base/thread_annotations.h"
#include "base/mutex.h"

namespace kv::api {

class ConnectionMemory;

// Thread-safe.
class MemoryBudget {
 public:
  explicit MemoryBudget(size_t bytes_max) : bytes_max_(static_cast<int64_t>(bytes_max)) {}

  // Adds `bytes`, which may be negative. Above the limit, the largest connections must shed memory.
  void Add(int64_t bytes);
  int64_t held_bytes() const { return held_bytes_.load(std::memory_order_relaxed); }
  // The size of large responses that are posted to an event loop, and not yet in held_bytes().
  int64_t queued_bytes() const { return queued_bytes_.load(std::memory_order_relaxed); }
  // More than half of the budget is in use. Services that can wait should queue less.
  bool crowded() const { return held_bytes_.load(std::memory_order_relaxed) > bytes_max_ / 2; }

 private:
  friend class ConnectionMemory;

  void Enter(ConnectionMemory* connection);
  void Leave(ConnectionMemory* connection);
  void Relieve();

  const int64_t bytes_max_;
  std::atomic<int64_t> held_bytes_ = 0;
  std::atomic<int64_t> queued_bytes_ = 0;
  Mutex mutex_;
  // The connections that can be told to shed memory. A connection is absent while it sheds.
  std::unordered_set<ConnectionMemory*> connections_ ABSL_GUARDED_BY(mutex_);
};

class ConnectionMemory : public std::enable_shared_from_this<ConnectionMemory> {
 public:
  // Tells the connection to free the largest part of its memory, and then to call OnShed or Close.
  // Runs on any thread, without a lock.
  using Shed = std::function<void(std::shared_ptr<ConnectionMemory>)>;

  // `address` identifies the client's address.
  ConnectionMemory(std::shared_ptr<MemoryBudget> budget, uint64_t address, Shed shed);
  ~ConnectionMemory() { budget_->Leave(this); }
  ConnectionMemory(const ConnectionMemory&) = delete;
  ConnectionMemory& operator=(const ConnectionMemory&) = delete;

  // A cheaper Add, only for the connection's loop, which must call MemoryBudget::Add itself.
  void AddOnLoop(int64_t bytes) {
    loop_bytes_.store(loop_bytes_.load(std::memory_order_relaxed) + bytes,
                      std::memory_order_relaxed);
  }
  void SetReads(bool reads) { reads_.store(reads, std::memory_order_relaxed); }
  void OnShed() { budget_->Enter(this); }
  // Removes the connection from the candidates for shedding. Running calls may still hold memory.
  void Close() {
    open_ = false;
    budget_->Leave(this);
  }
  bool open() const { return open_; }

  // Thread-safe.
  void Add(int64_t bytes);
  int64_t bytes() const {
    return loop_bytes_.load(std::memory_order_relaxed) +
           service_bytes_.load(std::memory_order_relaxed);
  }
  bool crowded() const { return budget_->crowded(); }
  // The ConnectionId::client that this connection counts for: at first its address, and then the
  // user of its newest call with a valid login.
  uint64_t client() const { return client_.load(std::memory_order_relaxed); }
  void SetClient(uint64_t client) { client_.store(client, std::memory_order_relaxed); }
  // Counts large responses from when a service makes them until they are sent, for busy_reading.
  void AddResponses(int64_t bytes) {
    if (bytes != 0) response_bytes_.fetch_add(bytes, std::memory_order_relaxed);
  }
  // Like AddResponses, for a response posted to the loop. Also updates MemoryBudget::queued_bytes.
  void AddQueued(int64_t bytes) {
    AddResponses(bytes);
    if (bytes != 0) budget_->queued_bytes_.fetch_add(bytes, std::memory_order_relaxed);
  }
  // Whether the client is reading and has at least kBusyBytes of responses pending. It turns false
  // 1 to 2 s after the client stops reading, so a stalled client cannot keep work waiting.
  bool busy_reading() const {
    return reads_.load(std::memory_order_relaxed) &&
           response_bytes_.load(std::memory_order_relaxed) >= kBusyBytes;
  }

 private:
  friend class MemoryBudget;

  static constexpr int64_t kBusyBytes = 256 << 10;

  int64_t Weight() const;

  const std::shared_ptr<MemoryBudget> budget_;
  const uint64_t address_;
  std::atomic<uint64_t> client_ = address_;
  const Shed shed_;
  bool open_ = true;  // Only the connection's loop uses it.
  std::atomic<int64_t> loop_bytes_ = 0;
  std::atomic<int64_t> response_bytes_ = 0;
  std::atomic<int64_t> service_bytes_ = 0;
  std::atomic<bool> reads_ = true;
};

// The memory account of one call. A shared pointer to it keeps its HttpCall alive.
struct CallMemory {
  std::shared_ptr<ConnectionMemory> connection;
  std::atomic<int64_t> service_bytes = 0;
};

// Memory that a service holds for a call, besides the request and the messages that it has sent. It
// counts until this object is destroyed. Any thread may use it, but only one at a time.
class HeldMemory {
 public:
  explicit HeldMemory(const std::weak_ptr<CallMemory>& call, size_t bytes = 0)
      : call_(call.lock()) {
    Resize(bytes);
  }
  ~HeldMemory() { Resize(0); }
  HeldMemory(const HeldMemory&) = delete;
  HeldMemory& operator=(const HeldMemory&) = delete;

  void Resize(size_t bytes);
  bool crowded() const { return call_ != nullptr && call_->connection->crowded(); }

 private:
  const std::shared_ptr<CallMemory> call_;  // Null for calls that did not come from the network.
  size_t bytes_ = 0;
};

}  // namespace kv::api
