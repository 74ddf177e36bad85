#include "server/api/limits/throttle.h"

#include <utility>
#include <vector>

#include "server/net/http/client_memory.h"

namespace kv::api {

void Throttle::Acquire(const Call& call, uint64_t cost, Begin begin) {
  const size_t bytes = WaitingBytes(call.memory);
  std::vector<Waiting> abandoned;
  {
    const MutexLock lock(mutex_);
    abandoned = queue_.Sweep([](const Waiting& work) { return !work.client_waits(); });
    queue_.Push({{call.client_waits, std::move(begin)}, call.connection, cost, bytes});
  }
  for (Waiting& work : abandoned) std::move(work.begin)(nullptr);
  Dispatch();
}

bool Throttle::HasHeadroom(uint64_t cost) const {
  const MutexLock lock(mutex_);
  return queue_.empty() && running_cost_ + cost <= kCostMax / 2;
}

void Throttle::Dispatch() {
  for (bool first = true;; first = false) {
    uint64_t cost = 0;
    Waiting work;
    {
      const MutexLock lock(mutex_);
      // If another call is already in this loop, it will start the work.
      if (first && dispatching_) return;
      dispatching_ = !queue_.empty() &&
                     (running_cost_ == 0 || running_cost_ + queue_.front().cost <= kCostMax);
      if (!dispatching_) return;
      cost = queue_.front().cost;
      running_cost_ += cost;
      work = queue_.Pop();
    }
    // The ticket points to `this` without owning it. Its deleter releases the cost.
    Ticket ticket(this, [cost](Throttle* throttle) { throttle->Release(cost); });
    std::move(work.begin)(work.client_waits() ? std::move(ticket) : nullptr);
  }
}

void Throttle::Release(uint64_t cost) {
  {
    const MutexLock lock(mutex_);
    running_cost_ -= cost;
  }
  Dispatch();
}

}  // namespace kv::api
