// Limits the puts per second below the prefixes of quotas, before they enter the log.
//
// Each prefix has a token bucket that holds the puts of one second. Every member limits the
// commands that pass it. So a follower forwards no flood, and the leader limits the sum of all
// members. The buckets are not replicated: a new leader allows one more burst. Only the raft loop
// uses it.
#pragma once

#include <string>
#include <unordered_map>

#include "absl/time/time.h"
#include "server/kv/quota_check.h"

namespace kv {

class KvStore;

// What happens to a command that is above a rate. kMark is for a transaction whose comparisons
// choose a deletion: it enters the log with Command.over_rate, because deletions always work.
enum class OverRate : uint8_t { kRefuse, kMark };

// Returns the bytes to append to a command, so that the raft loop need not parse its request. They
// are empty if no rate applies.
std::string EncodeRateCharges(const Quotas& quotas, const QuotaDemands& demands, OverRate then);

class RateLimiter {
 public:
  explicit RateLimiter(const KvStore* store) : store_(store) {}

  // Takes the tokens for all charges of the command, or for none. `now` is the uptime.
  absl::Status Admit(std::string& command, absl::Duration now);

 private:
  struct Bucket {
    double rate = 0;
    double taken = 0;  // The tokens that were missing at the time `at`.
    absl::Duration at;
  };
  const KvStore* store_;
  std::unordered_map<std::string, Bucket> buckets_;  // By prefix.
};

}  // namespace kv
