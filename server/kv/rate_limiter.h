// Enforces the put rate limits of prefix quotas before commands enter the log.
//
// Each prefix has a token bucket that holds one second's worth of puts. Every member limits the
// commands that pass through it, so followers don't forward a flood and the leader limits the
// cluster-wide total. Buckets aren't replicated, so a failover allows one extra burst. Used only on
// the Raft loop.
//
// A deletion with a write_id enters the log even if it finds nothing to delete. Such no-ops have a
// second, larger bucket, so that they can neither flood the log nor use up the tokens for puts.
#pragma once

#include <string>
#include <unordered_map>

#include "absl/time/time.h"
#include "server/kv/quota_check.h"

namespace kv {

class KvStore;

// What to do with a command that exceeds a rate limit. kMark is for a transaction whose expected
// branch only deletes, which is always allowed. It enters the log with Command.over_rate set, and
// the state machine rejects it if it turns out to put a rate-limited key after all.
enum class OverRate : uint8_t { kRefuse, kMark };

// Returns a command suffix that lists the puts to charge, so that the Raft loop doesn't have to
// parse the request. The suffix is empty if no rate limit applies. A demand for zero puts stands
// for a no-op.
std::string EncodeRateCharges(const Quotas& quotas, const QuotaDemands& demands, OverRate action);

class RateLimiter {
 public:
  explicit RateLimiter(const KvStore* store) : store_(store) {}

  // Takes tokens for all of the command's charges, or for none of them. `now` is the uptime.
  absl::Status Admit(std::string& command, absl::Duration now);

 private:
  struct Bucket {
    double rate = 0;
    double taken = 0;  // Tokens used and not yet refilled, as of `at`.
    absl::Duration at;
  };
  struct Buckets {
    Bucket puts;
    Bucket no_ops;
  };
  const KvStore* store_;
  std::unordered_map<std::string, Buckets> buckets_;  // By prefix.
};

}  // namespace kv
