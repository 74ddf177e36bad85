#include "server/limits/throttle.h"

#include <algorithm>
#include <iterator>
#include <utility>
#include <vector>

namespace kv::api {

void Throttle::Take(const ConnectionId& connection, uint64_t cost, size_t bytes, Begin begin) {
  std::vector<Begin> refused;
  {
    const MutexLock lock(mutex_);
    auto& [place, count] = last_[connection];
    place = std::max(place, begun_cost_) + cost;
    ++count;
    queue_.emplace(
        place,
        Waiting{.connection = connection, .cost = cost, .bytes = bytes, .begin = std::move(begin)});
    queue_bytes_ += bytes;
    while (queue_.size() > kWaitingMax || queue_bytes_ > kWaitingBytesMax) {
      refused.push_back(Remove(std::prev(queue_.end())));
    }
  }
  for (Begin& each : refused) std::move(each)(nullptr);
  BeginWaiting();
}

size_t Throttle::waiting() const {
  const MutexLock lock(mutex_);
  return queue_.size();
}

Throttle::Begin Throttle::Remove(Queue::iterator command) {
  Begin begin = std::move(command->second.begin);
  queue_bytes_ -= command->second.bytes;
  const auto last = last_.find(command->second.connection);
  if (--last->second.second == 0) last_.erase(last);
  queue_.erase(command);
  return begin;
}

void Throttle::BeginWaiting() {
  for (bool first = true;; first = false) {
    uint64_t cost = 0;
    Begin begin;
    {
      const MutexLock lock(mutex_);
      if (first && beginning_) return;
      const auto next = queue_.begin();
      beginning_ = next != queue_.end() &&
                   (running_cost_ == 0 || running_cost_ + next->second.cost <= kCostMax);
      if (!beginning_) return;
      cost = next->second.cost;
      begun_cost_ += cost;
      running_cost_ += cost;
      begin = Remove(next);
    }
    // Not null, although it owns nothing.
    std::move(begin)(Turn(this, [cost](Throttle* turns) { turns->End(cost); }));
  }
}

void Throttle::End(uint64_t cost) {
  {
    const MutexLock lock(mutex_);
    running_cost_ -= cost;
  }
  BeginWaiting();
}

}  // namespace kv::api
