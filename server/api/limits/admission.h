// Admission control for writes: decides whether a client's write may be proposed to Raft, with
// which work limits, and at what Throttle cost.
//
// Most writes are admitted from the request alone. The rest get a dry run (PrecheckWrite) against a
// linearizable view. Keys can change after that, so the state machine enforces the limits again.
// Quota rate limits are enforced in between, by the RateLimiter (server/kv/rate_limiter.h).
//
// A large deletion is a DeleteRange above the usual limits. It delays all writes for seconds, so
// only root may send one, and every member must first report that it has the memory.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "base/runtime/runtime.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/api/limits/throttle.h"
#include "server/kv/kv_store.h"
#include "server/kv/txn.h"

namespace kv::api {

// A transaction counts as small if it has at most this many operations and comparisons.
inline constexpr int kPointOpsMax = 8;

struct AdmittedWrite {
  uint64_t cost = 0;                      // The cost for the Throttle.
  std::string rate_charges = {};          // Appended to the command (server/kv/rate_limiter.h).
  std::optional<WorkLimits> limits = {};  // Not set if the request's size bounds its work.
  // Nonzero for a large deletion. Pass it to CheckSpareMemory before proposing the write.
  uint64_t large_deletion_bytes = 0;
  // If set, the write is a no-op, so respond from the dry run's view instead of proposing it.
  // Quotas don't limit no-op writes, which could otherwise fill the log.
  bool changes_nothing = false;
};

// Admission control for one PutRequest, DeleteRangeRequest or TxnRequest. Stateless.
template <typename Request>
struct WriteAdmission {
  // Returns nullopt if the write needs a dry run. `quotas` may be null. Never blocks on the disk.
  std::optional<AdmittedWrite> AdmitFast(const Quotas* quotas, const Throttle& throttle) const;
  // Fails if the write exceeds a limit or a quota. May block on the disk.
  absl::StatusOr<AdmittedWrite> AdmitByDryRun(const View& view, bool is_root, Runtime& clock) const;

  const KvStore& store;
  const Request& request;
  uint64_t request_bytes_max = 0;
  uint64_t reply_bytes_max = 0;
  uint64_t deletion_bytes_max = 0;
  // Only the log can give such a write its result, so AdmittedWrite::changes_nothing is never set.
  bool needs_log = false;
};

// Returns the smallest amount of spare memory that any member reports, or RESOURCE_EXHAUSTED if
// that is less than `bytes`.
absl::StatusOr<uint64_t> CheckSpareMemory(const kvd::v1::ClusterStatusResponse& cluster,
                                          uint64_t bytes);

}  // namespace kv::api
