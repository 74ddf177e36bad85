#include "server/limits/throttle.h"

#include <utility>
#include <vector>

namespace kv::api {

void Throttle::Acquire(const ConnectionId& connection, uint64_t cost, size_t bytes, Begin begin) {
  std::vector<Begin> shed;
  {
    const MutexLock lock(mutex_);
    shed = queue_.Push({std::move(begin), connection, cost, bytes});
  }
  for (Begin& refused : shed) std::move(refused)(nullptr);
  BeginWaiting();
}

size_t Throttle::waiting() const {
  const MutexLock lock(mutex_);
  return queue_.size();
}

void Throttle::BeginWaiting() {
  for (bool first = true;; first = false) {
    uint64_t cost = 0;
    Begin begin;
    {
      const MutexLock lock(mutex_);
      if (first && beginning_) return;
      beginning_ = !queue_.empty() &&
                   (running_cost_ == 0 || running_cost_ + queue_.front().cost <= kCostMax);
      if (!beginning_) return;
      cost = queue_.front().cost;
      running_cost_ += cost;
      begin = queue_.Pop();
    }
    // The ticket points to `this` without owning it. Its deleter releases the cost.
    std::move(begin)(Ticket(this, [cost](Throttle* throttle) { throttle->Release(cost); }));
  }
}

void Throttle::Release(uint64_t cost) {
  {
    const MutexLock lock(mutex_);
    running_cost_ -= cost;
  }
  BeginWaiting();
}

}  // namespace kv::api
