// ExpiryBudget keeps lease expiry from filling the disks of a quorum.
//
// Deleting a key copies it, and its value unless that is large, into the history. So a mass expiry
// needs disk space before it frees any, on all members at once. While a quorum is low on space, the
// leader therefore expires only the leases that fit, and the others wait. As with client writes, a
// minority of full disks delays nothing.
//
// Not thread-safe; owned by LeaseManager.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/log_limit.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

struct ReplicaStatus;

class ExpiryBudget {
 public:
  struct Grant {
    std::vector<Lease> admitted;  // One command may delete these leases now.
    std::vector<Lease> deferred;
    uint64_t bytes = 0;  // The space that is reserved for that command.
  };

  // Decides which of the `expired` leases fit. Reads their keys from `store` only if space is low.
  Grant Reserve(std::vector<Lease> expired, const Mvcc& store, const ReplicaStatus& status,
                absl::Duration now);
  // Call this when the command of a grant has been applied or has failed. Its `bytes` stay reserved
  // until the members have had time to report their disks.
  void Release(uint64_t bytes, absl::Duration now);

 private:
  // Returns how many bytes expiry may write now, or nullopt if there is plenty of space.
  std::optional<uint64_t> Allowance(const Mvcc& store, const ReplicaStatus& status,
                                    absl::Duration now);

  uint64_t in_flight_bytes_ = 0;  // Reserved and not yet released.
  // When and how much recent commands have written. The members' disk reports may not show it yet.
  std::deque<std::pair<absl::Duration, uint64_t>> recent_;
  LogLimit log_limit_{.interval = absl::Minutes(1)};
};

}  // namespace kv
