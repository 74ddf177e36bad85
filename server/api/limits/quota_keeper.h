// The leader's background work for quotas. It makes the declared quotas equal to its settings. It
// also measures the use after a new quota or a compaction, and proposes the difference to the
// count.
//
// A measurement reads a View on a thread of its own, so writes continue. They change the true and
// the counted use alike, so the difference stays right. Each tick starts from the applied state,
// and so repeats a proposal that was lost. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <vector>

#include "base/log_limit.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "server/kv/kv_machine.h"
#include "server/replica/replica.h"

namespace kv::api {

class QuotaKeeper {
 public:
  struct Parts {  // They must outlive the keeper.
    Runtime* runtime = nullptr;
    Replica* replica = nullptr;
    KvMachine* machine = nullptr;
  };
  QuotaKeeper(const Parts& parts, std::vector<Quota> declared);

  void Declare(std::vector<Quota> declared);  // They must be valid, and must not overlap.
  // Says why a declared quota is not in force, without its prefix. Empty if there is no obstacle.
  std::string warning() const;
  void Tick();  // Call it about once a second, from one loop. Does not block.
  void Stop();  // Cancels a measurement, and waits for it.

 private:
  struct Plan {
    std::vector<std::string> removed;
    std::vector<Quota> set;
    absl::Status obstacle;
  };
  Plan PlanDeclared() const;
  void Measure();
  void Propose(std::string command);

  const Parts parts_;
  mutable Mutex mutex_;
  std::vector<Quota> declared_ ABSL_GUARDED_BY(mutex_);  // Sorted by prefix.
  LogLimit warnings_ = {.interval = absl::Minutes(10)};  // Only Tick uses it.
  std::atomic<bool> measuring_ = false;                  // It includes the pause afterwards.
  std::atomic<bool> stopped_ = false;
  const std::unique_ptr<Loop> loop_ = parts_.runtime->NewSequence("quotas");
};

}  // namespace kv::api
