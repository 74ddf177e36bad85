// Reports the quotas of a member's state, and counts the requests that they refuse. Thread-safe.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "proto/kvd/v1/quota.pb.h"
#include "server/kv/kv_machine.h"

namespace kv::api {

class QuotaGuard {
 public:
  explicit QuotaGuard(const KvMachine* machine) : machine_(machine) {}

  // Counts the error of a write if a quota has caused it.
  void CountIfRefusal(const absl::Status& error);
  std::vector<kvd::v1::QuotaStatus> Describe() const;  // Sorted by prefix.

 private:
  const KvMachine* const machine_;
  mutable Mutex mutex_;
  std::map<std::string, int64_t> refusals_ ABSL_GUARDED_BY(mutex_);  // By prefix.
};

}  // namespace kv::api
