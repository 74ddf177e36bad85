// An event loop's epoll instance. It watches the loop's sockets, and an eventfd through which other
// threads wake the loop.
#pragma once

#include <sys/epoll.h>

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <unordered_map>
#include <utility>

#include "base/descriptor.h"
#include "base/mutex.h"
#include "base/runtime/busy_poll.h"

namespace kv {

class SocketWatch;

class Poller : public std::enable_shared_from_this<Poller> {
 public:
  using Ready = std::function<void(uint32_t events)>;

  Poller();

  // The next three functions are thread-safe.
  std::unique_ptr<SocketWatch> Watch(int socket, uint32_t events, Ready ready);
  void Signal();
  void Close();  // Drops the callbacks. Later calls of Watch return null.

  // Blocks until Signal is called, a socket is ready or `timeout` milliseconds have passed (-1
  // waits indefinitely). Only the loop's thread may call this.
  void Wait(int timeout, bool may_poll);
  // Runs the callbacks of the sockets that Wait found ready. Returns whether there were any.
  bool Dispatch();

 private:
  friend class SocketWatch;
  // The epoll id of the eventfd. Sockets get the ids after it.
  static constexpr uint64_t kSignal = 0;

  void Control(int operation, int socket, uint32_t events, uint64_t id) const;
  std::shared_ptr<const Ready> Find(uint64_t id);
  void Unwatch(int socket, uint64_t id);

  const Descriptor epoll_;
  const Descriptor signal_;
  std::atomic<uint64_t> last_id_ = kSignal;

  Mutex mutex_;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  // The callbacks are keyed by a unique id instead of the file descriptor, because a stale event
  // may arrive after the descriptor was reused.
  std::unordered_map<uint64_t, std::shared_ptr<const Ready>> watched_ ABSL_GUARDED_BY(mutex_);

  // Only the loop's thread uses these fields.
  BusyPoll busy_poll_;
  std::array<epoll_event, 256> events_{};
  int ready_count_ = 0;
};

// A socket's registration with a Poller. Destroy it before closing the socket; any thread may do
// so, even after the loop is gone. The destructor doesn't wait for a running callback.
class SocketWatch {
 public:
  SocketWatch(std::shared_ptr<Poller> poller, int socket, uint64_t id)
      : poller_(std::move(poller)), socket_(socket), id_(id) {}
  ~SocketWatch() { poller_->Unwatch(socket_, id_); }
  SocketWatch(const SocketWatch&) = delete;
  SocketWatch& operator=(const SocketWatch&) = delete;

  void SetEvents(uint32_t events) { poller_->Control(EPOLL_CTL_MOD, socket_, events, id_); }

 private:
  const std::shared_ptr<Poller> poller_;
  const int socket_;
  const uint64_t id_;
};

}  // namespace kv
