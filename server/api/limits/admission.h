// Decides whether a client's write enters the log, with which limits, and at what cost.
//
// Most writes are admitted from their request alone. The others are tried once, in a linearizable
// view. The keys can change after the trial, so the state machine checks the same limits again.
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
#include "server/kv/kv_machine.h"
#include "server/kv/txn.h"

namespace kv::api {

inline constexpr int kPointOpsMax =
    8;  // The most operations and comparisons in a small transaction.

struct AdmittedWrite {
  uint64_t cost = 0;                      // The cost for the Throttle.
  std::string rate_charges = {};          // The bytes to append to the command (kv/rate_limiter.h).
  std::optional<WorkLimits> limits = {};  // Not set if the request's size bounds its work.
  uint64_t large_deletion_bytes = 0;      // If not 0, call CheckSpareMemory first.
  // If set, answer from the trial's view instead of proposing. No quota limits such writes, so they
  // could fill the log.
  bool changes_nothing = false;
};

// The admission of one PutRequest, DeleteRangeRequest or TxnRequest. It has no state.
template <typename Request>
struct WriteAdmission {
  // Returns nothing if the write needs a trial. `quotas` may be null. Never waits for the disk.
  std::optional<AdmittedWrite> AtOnce(const Quotas* quotas, const Throttle& throttle) const;
  // Fails if a limit or a quota refuses the write. May block on the disk.
  absl::StatusOr<AdmittedWrite> ByTrial(const View& view, bool is_root, Runtime& clock) const;

  const KvMachine& machine;
  const Request& request;
  uint64_t request_bytes_max = 0;
  uint64_t reply_bytes_max = 0;
  uint64_t deletion_bytes_max = 0;
};

// Returns the memory that every member can spare, or RESOURCE_EXHAUSTED if that is below `bytes`.
absl::StatusOr<uint64_t> CheckSpareMemory(const kvd::v1::ClusterStatusResponse& cluster,
                                          uint64_t bytes);

}  // namespace kv::api
