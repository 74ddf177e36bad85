// Tracks the memory that this process holds on behalf of clients, and divides it fairly among them.
//
// The transport counts requests until their service has responded, responses until the client has
// read them, idle streams, and the kernel's socket buffers. A service counts anything else with
// HeldMemory. A connection is anonymous at first. Once it has authenticated it belongs to that
// user, or to its address if authentication is off. The rules:
//
// 1. A response waits if responses already take half of the free memory, unless its client is below
//    its fair share (HasRoom). While responses wait, slow readers are disconnected. Many
//    stalled watchers would take all the memory that this frees, round after round, so events wait
//    sooner than replies, and a watcher that starts to wait after them may pass them.
// 2. When a response waits or the budget is full, anonymous connections are closed first, until
//    half of the budget is free or they hold only 1/16 of it.
// 3. If the budget is still full, the client that holds the most loses a call or a connection.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "base/mutex.h"

namespace kv::api {

class ConnectionMemory;

// A reply answers a request, while events are sent to watchers whether or not they still read.
enum class ResponseKind { kReply, kEvents };

// The memory of all connections together. Thread-safe.
class MemoryBudget {
 public:
  explicit MemoryBudget(size_t bytes_max) : bytes_max_(static_cast<int64_t>(bytes_max)) {}

  // Adds `bytes`, which may be negative, and enforces rules 2 and 3 if the budget is then exceeded.
  void Add(int64_t bytes);
  // Evicts slow readers if any response has had to wait for memory, and lets the connection whose
  // events last began to wait pass the others. Call it about once a second, or 20 times a second
  // while has_many_responses() is true.
  void Review();

  int64_t held_bytes() const { return held_bytes_.load(std::memory_order_relaxed); }
  bool has_many_responses() const { return response_bytes() > bytes_max_ / 16; }
  // Whether over half of the budget would be in use after adding `more` bytes.
  bool under_pressure(int64_t more = 0) const { return held_bytes() + more > bytes_max_ / 2; }

 private:
  friend class ConnectionMemory;
  friend class SharedTail;

  // Unread response bytes, counted separately for small and large responses, so that a client's
  // small gets and watch events never wait behind its large range reads.
  using Responses = std::array<std::atomic<int64_t>, 2>;
  using Victims = std::vector<std::shared_ptr<ConnectionMemory>>;

  size_t SizeClass(int64_t bytes) const;
  int64_t response_bytes() const { return responses_[0] + responses_[1]; }
  void CountResponses(Responses* client, size_t size_class, int64_t more);
  void AddCandidate(ConnectionMemory* connection);
  void RemoveCandidate(ConnectionMemory* connection);
  void Enforce(bool evict_slow_readers);
  void PickSlowReaders(Victims& victims) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void PickLargest(bool anonymous, int64_t excess, Victims& victims)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const int64_t bytes_max_;
  std::atomic<int64_t> held_bytes_ = 0;
  Responses responses_{};  // The sum over all clients, excluding anonymous connections.
  // The number of clients with unread responses, per size class.
  std::array<std::atomic<int>, 2> recipients_{};
  std::atomic<bool> response_waited_ = false;  // A response has had to wait since the last Review.
  // The serial number of the connection whose events last began to wait. Review resets it to -1.
  std::atomic<int64_t> newest_waiter_ = -1;
  std::atomic<int64_t> connections_opened_ = 0;
  Mutex mutex_;
  // The connections that may be told to free memory. One that has been told is left out until it
  // calls OnShed.
  std::unordered_set<ConnectionMemory*> connections_ ABSL_GUARDED_BY(mutex_);
  std::unordered_map<uint64_t, std::shared_ptr<Responses>> clients_ ABSL_GUARDED_BY(mutex_);
};

// The memory of one connection, including its calls.
class ConnectionMemory : public std::enable_shared_from_this<ConnectionMemory> {
 public:
  // Why a connection must free memory. The values match rules 1 to 3 at the top of this file.
  enum class Reason { kSlowReader, kAnonymous, kLargestHolder };
  // A callback that tells the connection to free most of its memory and then call OnShed or Close.
  // It may be called on any thread, with no lock held.
  using Shed = std::function<void(std::shared_ptr<ConnectionMemory>)>;

  // The connection is anonymous until SetClient. `address` is a RemoteAddress::number.
  ConnectionMemory(std::shared_ptr<MemoryBudget> budget, uint64_t address, Shed shed);
  ~ConnectionMemory() { budget_->RemoveCandidate(this); }

  // A cheaper version of Add that only the connection's loop may call. It doesn't update the
  // budget, so the caller must also call MemoryBudget::Add.
  void AddOnLoop(int64_t bytes) {
    loop_bytes_.store(loop_bytes_.load(std::memory_order_relaxed) + bytes,
                      std::memory_order_relaxed);
  }
  // Records whether the client reads its responses fast enough not to count as a slow reader.
  void SetKeepsReading(bool value) { keeps_reading_.store(value, std::memory_order_relaxed); }
  void OnShed() { budget_->AddCandidate(this); }
  // Removes the connection from the candidates for shedding. Running calls may still hold memory.
  void Close() {
    open_ = false;
    budget_->RemoveCandidate(this);
  }
  bool open() const { return open_; }

  // The remaining functions are thread-safe.
  void Add(int64_t bytes);
  int64_t bytes() const { return loop_bytes_ + service_bytes_; }
  // Records that a response changed size. Its memory is charged separately, with Add or AddOnLoop.
  void ResizeResponse(int64_t before, int64_t after);
  // The response bytes that the client has not read yet, including shared buffers.
  int64_t response_bytes() const { return responses_[0] + responses_[1] + shared_bytes_; }
  // Whether a response of this size may be built now; if not, retry in a few milliseconds. Nothing
  // is reserved, so each thread that builds responses can overshoot the limit by one response.
  bool HasRoom(size_t bytes, ResponseKind kind = ResponseKind::kReply);
  // Whether HasRoom has returned false since the last call.
  bool TakeWaited() { return waited_.exchange(false); }
  // Whether a response of this size should wait until the client has read its earlier responses.
  bool IsBusy(size_t bytes) const;
  bool under_pressure(int64_t more) const { return budget_->under_pressure(more); }
  Reason reason() const { return reason_; }  // Why Shed was last called.

  bool anonymous() const { return anonymous_; }
  // Identifies the client, as in ConnectionId::client. An anonymous client is known by its address.
  uint64_t client() const { return client_; }
  // Charges all the connection's memory to `client`, and ends the connection's anonymous state.
  void SetClient(uint64_t client);

 private:
  friend class MemoryBudget;
  friend class SharedTail;

  int64_t Weight() const;
  std::shared_ptr<MemoryBudget::Responses> client_responses() {
    const MutexLock lock(mutex_);
    return client_responses_;
  }

  const std::shared_ptr<MemoryBudget> budget_;
  const int64_t serial_;  // How many connections were opened before this one.
  const Shed shed_;
  bool open_ = true;  // Only the connection's loop uses it.
  std::atomic<uint64_t> client_;
  std::atomic<bool> anonymous_ = true;
  std::atomic<bool> keeps_reading_ = true;
  std::atomic<bool> waited_ = false;
  std::atomic<bool> events_wait_ = false;
  std::atomic<bool> may_pass_ = false;  // Its events may pass those of its client's other watchers.
  std::atomic<Reason> reason_ = Reason::kLargestHolder;
  std::atomic<int64_t> loop_bytes_ = 0;
  std::atomic<int64_t> service_bytes_ = 0;
  std::atomic<int64_t> shared_bytes_ = 0;  // The size of this connection's SharedTails.
  Mutex mutex_;  // Held while `responses_` changes, so that SetClient can move the bytes.
  MemoryBudget::Responses responses_{};
  // The unread responses on all connections of this client, or null while it is anonymous.
  std::shared_ptr<MemoryBudget::Responses> client_responses_ ABSL_GUARDED_BY(mutex_);
};

// The memory account of one call. A shared pointer to it keeps its HttpCall alive.
struct CallMemory {
  std::shared_ptr<ConnectionMemory> connection;
  size_t request_bytes = 0;  // The size of the request, or 0 for a client-streaming call.
  std::atomic<int64_t> service_bytes = 0;
};

// Estimates the memory of a call that waits in a queue.
size_t WaitingBytes(const std::weak_ptr<CallMemory>& call);

// Charges a call for memory that its service holds in addition to the request and the messages
// already sent. The destructor releases the charge. Usable from any thread, but not concurrently.
class HeldMemory {
 public:
  // kResponses is for responses on their way to the client, and counts toward its unread responses.
  // kWork is for everything else.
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

  // The next three functions query the call's ConnectionMemory and may run concurrently with
  // Resize.
  bool HasRoom(size_t bytes, ResponseKind kind = ResponseKind::kReply) const {
    return call_ == nullptr || call_->connection->HasRoom(bytes, kind);
  }
  // Whether the service may build a response of this size now.
  bool MayRespond(size_t bytes) const {
    return call_ == nullptr || (!call_->connection->IsBusy(bytes) && HasRoom(bytes));
  }
  bool under_pressure(int64_t more) const {
    return call_ != nullptr && call_->connection->under_pressure(more);
  }

 private:
  const std::shared_ptr<CallMemory> call_;  // Null for calls that did not come from the network.
  const Use use_;
  size_t bytes_ = 0;
};

// The trailing bytes of a response, in a buffer that other responses may share, as when many
// watchers get the same events. The budget counts the buffer only once. Usable from any thread, but
// not concurrently.
class SharedTail {
 public:
  using Buffer = std::shared_ptr<const std::string>;
  // Creates a buffer that is charged to the client of `call` until its last reference is released.
  static Buffer Share(const CallMemory& call, std::string bytes);

  SharedTail(const CallMemory& call, Buffer buffer);
  ~SharedTail();
  SharedTail(const SharedTail&) = delete;
  SharedTail& operator=(const SharedTail&) = delete;

  const std::string& bytes() const { return *buffer_; }
  // Releases the memory that was reserved for the copy in the socket buffers.
  void OnSending();

 private:
  const std::shared_ptr<ConnectionMemory> connection_;
  const Buffer buffer_;
  int64_t reserved_bytes_;
};

}  // namespace kv::api
