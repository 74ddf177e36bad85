// Passes requests from any thread to the raft loop. All requests that arrive before the loop gets
// to them share one task.
#pragma once

#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "server/replica/raft_loop.h"

namespace kv {

// Thread-safe. `consume` gets the requests in order. If the loop has stopped, they are destroyed.
template <typename Request>
class Inbox {
 public:
  Inbox(RaftLoop& loop, std::function<void(Request)> consume)
      : loop_(loop), consume_(std::move(consume)) {}

  void Add(Request&& request) {
    std::shared_ptr<Requests>
        requests;  // Outlives the lock, because a request's destructor answers.
    const MutexLock lock(mutex_);
    requests = posted_.lock();
    if (requests == nullptr) {
      requests = std::make_shared<Requests>();
      posted_ = requests;
      loop_.Post([this, requests] { Consume(*requests); });
    }
    requests->push_back(std::move(request));
  }

 private:
  using Requests = std::vector<Request>;

  void Consume(Requests& requests) {
    {
      const MutexLock lock(mutex_);
      posted_.reset();
    }
    for (Request& request : requests) consume_(std::move(request));
  }

  RaftLoop& loop_;
  const std::function<void(Request)> consume_;
  Mutex mutex_;
  std::weak_ptr<Requests> posted_ ABSL_GUARDED_BY(mutex_);  // The task owns them until it runs.
};

}  // namespace kv
