#include "base/runtime/poller.h"

#include <sys/eventfd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <span>

#include "base/check.h"

namespace kv {

Poller::Poller()
    : epoll_(epoll_create1(EPOLL_CLOEXEC)), signal_(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)) {
  KV_CHECK(epoll_.get() >= 0 && signal_.get() >= 0,
           "cannot create an epoll instance: too many open files (ulimit -n)");
  Control(EPOLL_CTL_ADD, signal_.get(), EPOLLIN | EPOLLET, kSignal);
}

void Poller::Control(int operation, int socket, uint32_t events, uint64_t id) const {
  epoll_event event{.events = events, .data = {.u64 = id}};
  // Abort on failure, because a socket that isn't registered would hang silently. Only a failed
  // removal is harmless.
  KV_CHECK(epoll_ctl(epoll_.get(), operation, socket, &event) == 0 || operation == EPOLL_CTL_DEL,
           std::string(std::strerror(errno)) +
               "; check the available memory and fs.epoll.max_user_watches");
}

std::unique_ptr<SocketWatch> Poller::Watch(int socket, uint32_t events, Ready ready) {
  const uint64_t id = ++last_id_;
  {
    MutexLock lock(mutex_);
    if (closed_) return nullptr;
    watched_.emplace(id, std::make_shared<const Ready>(std::move(ready)));
  }
  Control(EPOLL_CTL_ADD, socket, events, id);
  return std::make_unique<SocketWatch>(shared_from_this(), socket, id);
}

void Poller::Unwatch(int socket, uint64_t id) {
  Control(EPOLL_CTL_DEL, socket, 0, id);
  // Keep the callback alive until the mutex is released, because its destructor may call Unwatch.
  const std::shared_ptr<const Ready> dropped = Find(id);
  MutexLock lock(mutex_);
  watched_.erase(id);
}

// Wakes up Wait. The eventfd is edge-triggered and can't overflow, so it never needs to be read.
void Poller::Signal() { eventfd_write(signal_.get(), 1); }

void Poller::Close() {
  decltype(watched_) dropped;  // Outlives the lock: a callback's destructor may call Unwatch.
  MutexLock lock(mutex_);
  closed_ = true;
  watched_.swap(dropped);
}

void Poller::Wait(int timeout, bool may_poll) {
  if (timeout == 0 && last_id_ == kSignal) {
    ready_count_ = 0;  // No socket was ever watched, so skip the system call.
    return;
  }
  ready_count_ = std::max(0, busy_poll_.Wait(epoll_.get(), events_, timeout, may_poll));
}

bool Poller::Dispatch() {
  bool any = false;
  for (const epoll_event& event : std::span(events_).first(static_cast<size_t>(ready_count_))) {
    const std::shared_ptr<const Ready> ready = Find(event.data.u64);
    if (ready == nullptr) continue;
    (*ready)(uint32_t{event.events});
    any = true;
  }
  return any;
}

std::shared_ptr<const Poller::Ready> Poller::Find(uint64_t id) {
  MutexLock lock(mutex_);
  const auto found = watched_.find(id);
  return found == watched_.end() ? nullptr : found->second;
}

}  // namespace kv
