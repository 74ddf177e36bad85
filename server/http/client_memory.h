// Counts the memory that clients make this member hold. Decides when a response must wait for
// memory, and which client loses if waiting does not help.
//
//   MemoryBudget      all connections of a server together
//   ConnectionMemory  one connection
//   CallMemory        one call
//   HeldMemory        what a service holds for a call
//   SharedTail        bytes that several responses share
//
// The transport counts requests until their service has responded, responses until the client has
// taken them, idle streams, and the socket's buffers in the kernel. A service counts what else it
// holds with HeldMemory. There are three rules:
//
// 1. A service builds a large response only if there is room for it (HasRoom). Otherwise the
//    request waits, or the watcher falls behind. Responses may take a share of the free memory
//    (Choudhury and Hahne, "Dynamic queue length thresholds", 1998), so they never fill the budget.
// 2. If responses wait for room, and connections that read too slowly hold most of it, the budget
//    evicts these connections (Review).
// 3. Requests, watchers, connections and the responses to writes cannot wait for memory. If they
// fill the budget, the client
//    that holds the most loses its heaviest call or connection (Add).
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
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
  // Finds the client with the most responses, and evicts slow readers. Call it about once a second,
  // and 20 times a second while has_many_responses().
  void Review();

  int64_t held_bytes() const { return held_bytes_.load(std::memory_order_relaxed); }
  bool has_many_responses() const { return response_bytes() > bytes_max_ / 16; }
  // Whether more than half of the budget is in use, or would be with `more` bytes.
  bool crowded(int64_t more = 0) const { return held_bytes() + more > bytes_max_ / 2; }

 private:
  friend class ConnectionMemory;
  friend class SharedTail;

  int64_t response_bytes() const { return small_bytes_ + large_bytes_; }
  std::atomic<int64_t>& ShareFor(int64_t bytes);  // Returns `small_bytes_` or `large_bytes_`.
  void Enter(ConnectionMemory* connection);
  void Leave(ConnectionMemory* connection);
  void Relieve();

  const int64_t bytes_max_;
  std::atomic<int64_t> held_bytes_ = 0;
  // The parts of `held_bytes_` that clients must read: small responses, and large ones.
  std::atomic<int64_t> small_bytes_ = 0;
  std::atomic<int64_t> large_bytes_ = 0;
  std::atomic<bool> was_short_ = false;  // A response has found no room since the last Review.
  // The client with the most responses at the last Review, and their size.
  std::atomic<uint64_t> largest_client_ = 0;
  std::atomic<int64_t> largest_client_bytes_ = 0;
  Mutex mutex_;
  // The connections that can be told to shed memory. A connection is absent while it sheds.
  std::unordered_set<ConnectionMemory*> connections_ ABSL_GUARDED_BY(mutex_);
};

class ConnectionMemory : public std::enable_shared_from_this<ConnectionMemory> {
 public:
  // Tells the connection to free the largest part of its memory, and then to call OnShed or Close.
  // If it is evicted(), it must close. Runs on any thread, without a lock.
  using Shed = std::function<void(std::shared_ptr<ConnectionMemory>)>;

  // `address` identifies the client's address.
  ConnectionMemory(std::shared_ptr<MemoryBudget> budget, uint64_t address, Shed shed);
  ~ConnectionMemory() { budget_->Leave(this); }

  // A cheaper Add, only for the connection's loop, which must call MemoryBudget::Add itself.
  void AddOnLoop(int64_t bytes) {
    loop_bytes_.store(loop_bytes_.load(std::memory_order_relaxed) + bytes,
                      std::memory_order_relaxed);
  }
  // Records whether the client reads its responses at the minimum rate.
  void SetReads(bool reads) { reads_.store(reads, std::memory_order_relaxed); }
  void OnShed() { budget_->Enter(this); }
  // Removes the connection from the candidates for shedding. Running calls may still hold memory.
  void Close() {
    open_ = false;
    budget_->Leave(this);
  }
  bool open() const { return open_; }

  // The remaining functions are thread-safe.
  void Add(int64_t bytes);
  int64_t bytes() const {
    return loop_bytes_.load(std::memory_order_relaxed) +
           service_bytes_.load(std::memory_order_relaxed);
  }
  // Declares that a response, whose memory is counted already, has changed its size.
  void ResizeResponse(int64_t before, int64_t after);
  // What the client has to read. This includes the bytes that it shares with others.
  int64_t response_bytes() const { return response_bytes_.load(std::memory_order_relaxed); }
  // Whether the budget has room for a response of this size. If not, ask again some milliseconds
  // later. It reserves nothing, so each thread that builds responses may exceed the room by one.
  bool HasRoom(size_t bytes) const;
  // Whether a response of this size should wait, because the client is reading enough others.
  bool IsBusy(size_t bytes) const;
  bool crowded(int64_t more) const { return budget_->crowded(more); }
  bool evicted() const { return evicted_; }  // Review has chosen the connection.
  // The ConnectionId::client that this connection counts for: at first its address, and then the
  // user of its newest call with a valid login.
  uint64_t client() const { return client_.load(std::memory_order_relaxed); }
  void SetClient(uint64_t client) { client_.store(client, std::memory_order_relaxed); }

 private:
  friend class MemoryBudget;
  friend class SharedTail;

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
  std::atomic<bool> evicted_ = false;
};

// The memory account of one call. A shared pointer to it keeps its HttpCall alive.
struct CallMemory {
  std::shared_ptr<ConnectionMemory> connection;
  size_t request_bytes = 0;  // The size of the request, unless the call takes a stream.
  std::atomic<int64_t> service_bytes = 0;
};

// Estimates the memory of a call that waits in a queue.
size_t WaitingBytes(const std::weak_ptr<CallMemory>& call);

// Memory that a service holds for a call, besides the request and the messages that it has sent. It
// counts until this object is destroyed. Any thread may use it, but only one at a time.
class HeldMemory {
 public:
  // Memory for kResponses becomes free when the client reads, without further work.
  enum class Use { kWork, kResponses };

  explicit HeldMemory(const std::weak_ptr<CallMemory>& call, size_t bytes = 0, Use use = Use::kWork)
      : call_(call.lock()), use_(use) {
    Resize(bytes);
  }
  ~HeldMemory() { Resize(0); }
  HeldMemory(const HeldMemory&) = delete;
  HeldMemory& operator=(const HeldMemory&) = delete;

  void Resize(size_t bytes);
  size_t bytes() const { return bytes_; }

  // These three may run beside Resize. They ask the call's ConnectionMemory.
  bool HasRoom(size_t bytes) const { return call_ == nullptr || call_->connection->HasRoom(bytes); }
  // Whether the service may build a response of this size now.
  bool MayRespond(size_t bytes) const {
    return call_ == nullptr || (!call_->connection->IsBusy(bytes) && HasRoom(bytes));
  }
  bool crowded(int64_t more) const { return call_ != nullptr && call_->connection->crowded(more); }

 private:
  const std::shared_ptr<CallMemory> call_;  // Null for calls that did not come from the network.
  const Use use_;
  size_t bytes_ = 0;
};

// The end of one response, in a buffer that other responses may share, such as the events for many
// watchers. The budget counts the buffer once. Any thread may use this object, but only one at a
// time.
class SharedTail {
 public:
  using Buffer = std::shared_ptr<const std::string>;
  // Makes a buffer that counts for the budget of `call`, until its last copy is destroyed.
  static Buffer Share(const CallMemory& call, std::string bytes);

  SharedTail(const CallMemory& call, Buffer buffer);
  ~SharedTail();
  SharedTail(const SharedTail&) = delete;
  SharedTail& operator=(const SharedTail&) = delete;

  const std::string& bytes() const { return *buffer_; }
  // Until this is called, the object reserves memory for the copy in the socket's buffers.
  void OnSending();

 private:
  const std::shared_ptr<ConnectionMemory> connection_;
  const Buffer buffer_;
  int64_t reserved_bytes_;
};

}  // namespace kv::api
