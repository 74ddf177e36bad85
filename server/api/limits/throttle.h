// A weighted semaphore that limits how much expensive client work is in flight. Work waits in a
// FairQueue for a ticket, and is never rejected, because the client memory budget bounds the queue.
//
// The throttle is mainly for commands that are small but slow to apply. Members apply the log in
// order, so without tickets one client could queue thousands of such commands ahead of everyone
// else's.
#pragma once

#include <cstdint>
#include <memory>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "base/mutex.h"
#include "base/runtime/fair_queue.h"
#include "server/net/http/call_context.h"

namespace kv::api {

// Thread-safe. Must outlive all tickets.
class Throttle {
 public:
  // The limit for the total cost of all outstanding tickets.
  static constexpr uint64_t kCostMax = uint64_t{4} << 20;

  // Destroying the last copy of a ticket releases its cost, so that waiting work can begin.
  using Ticket = std::shared_ptr<void>;
  // Called once, from any thread. The ticket is null if the client has left.
  using Begin = absl::AnyInvocable<void(Ticket) &&>;

  // Calls `begin` when the work may begin, possibly at once. The `cost` of a command is the bytes
  // that each member is expected to write. Work that costs kCostMax or more runs alone.
  void Acquire(const Call& call, uint64_t cost, Begin begin);

  // Whether work of this cost could begin now, and would leave half of kCostMax for others.
  bool HasHeadroom(uint64_t cost) const;

 private:
  struct Waiting {
    ClientWaits client_waits;
    Begin begin;
  };

  void Dispatch();
  void Release(uint64_t cost);

  mutable Mutex mutex_;
  FairQueue<Waiting> queue_ ABSL_GUARDED_BY(mutex_);
  uint64_t running_cost_ ABSL_GUARDED_BY(mutex_) = 0;  // The total cost of the existing tickets.
  // True while a thread loops in Dispatch. Other calls of Dispatch then return at once.
  // This prevents unbounded recursion when `begin` releases its ticket.
  bool dispatching_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace kv::api
