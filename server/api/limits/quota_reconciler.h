// The leader's background task for prefix quotas. It reconciles the replicated quotas with those
// declared in its configuration. After a new quota or a compaction, it also measures the actual
// usage and proposes a correction to the usage counters.
//
// A measurement scans a View on its own thread while writes continue. Those writes change actual
// and counted usage equally, so the correction stays valid. Each tick starts from the applied
// state, so a lost proposal is retried. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <vector>

#include "base/log_limit.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "server/kv/kv_store.h"
#include "server/replica/replica.h"

namespace kv::api {

class QuotaReconciler {
 public:
  struct Parts {  // They must outlive the reconciler.
    Runtime* runtime = nullptr;
    Replica* replica = nullptr;
    const KvStore* store = nullptr;
  };
  QuotaReconciler(const Parts& parts, std::vector<Quota> declared);

  // Replaces the declared quotas, which must be valid and must not overlap.
  void Declare(std::vector<Quota> declared);
  // Explains why a declared quota is not in effect, without revealing its prefix. Returns an
  // empty string if all declared quotas are in effect.
  std::string warning() const;
  void Tick();  // Call it about once a second, from one loop. Does not block.
  void Stop();  // Cancels a measurement, and waits for it.

 private:
  struct Plan {
    std::vector<std::string> removed;
    std::vector<Quota> set;
    absl::Status conflict_error;
  };
  Plan PlanDeclared() const;
  void Measure();
  void Propose(std::string command);

  const Parts parts_;
  mutable Mutex mutex_;
  std::vector<Quota> declared_ ABSL_GUARDED_BY(mutex_);  // Sorted by prefix.
  LogLimit warnings_ = {.interval = absl::Minutes(10)};  // Only Tick uses it.
  std::atomic<bool> measuring_ = false;  // True during a measurement and the pause that follows it.
  std::atomic<bool> stopped_ = false;
  const std::unique_ptr<Loop> loop_ = parts_.runtime->NewSequence("quotas");
};

}  // namespace kv::api
