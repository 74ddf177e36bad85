// Reports the status of the prefix quotas, and counts the writes that they reject. Thread-safe.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "proto/kvd/v1/quota.pb.h"
#include "server/kv/kv_store.h"

namespace kv::api {

class QuotaReporter {
 public:
  explicit QuotaReporter(const KvStore* store) : store_(store) {}

  // Counts a failed write if `error` was caused by a quota.
  void CountIfRejected(const absl::Status& error);
  std::vector<kvd::v1::QuotaStatus> Describe() const;  // Sorted by prefix.

 private:
  const KvStore* const store_;
  mutable Mutex mutex_;
  // The number of rejected writes for each quota prefix.
  std::map<std::string, int64_t> rejections_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
