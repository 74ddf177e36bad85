// Checks a request's writes against the prefix quotas. The state machine's check is authoritative,
// but the receiving member checks first to keep a flood of over-quota writes out of the log.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "server/kv/command.h"
#include "server/kv/permissions.h"
#include "server/kv/range.h"
#include "storage/mvcc/quotas.h"

namespace kv {

// The puts and deletions in one request. The puts point into the request.
struct Writes {
  absl::InlinedVector<PutView, 1> puts = {};
  std::vector<KeyRange> deletions = {};
};

// How much of one quota a request's puts need, estimated without reading the store.
struct QuotaDemand {
  size_t quota = 0;  // The index in Quotas.
  int64_t puts = 0;
  int64_t bytes = 0;
  bool keeps_values = false;  // A put has ignore_value, so `bytes` omits the value that it keeps.
};
using QuotaDemands = absl::InlinedVector<QuotaDemand, 1>;
QuotaDemands DemandsOf(const Quotas& quotas, const Writes& writes);

// Whether the demand fits the byte and key limits regardless of which keys already exist.
bool SurelyFits(const Quotas& quotas, const QuotaDemand& demand);
// Fails with RESOURCE_EXHAUSTED if the puts would exceed a byte or key limit. Each single-key
// deletion makes room for one new key. Reads from `source` only if SurelyFits is false.
absl::Status CheckQuotas(const Quotas& quotas, const ReadSource& source, const Writes& writes);
// Returns RateError if any put is under a rate-limited prefix.
absl::Status CheckNoRateApplies(const Quotas& quotas, const Writes& writes);
absl::Status RateError(const Quota& quota);
absl::Status NoOpRateError(const Quota& quota, int64_t no_ops_per_second);

// Usage reveals how many keys a prefix has, so it takes an observer or permission to read them all.
bool MaySeeQuotaUsage(const Permissions& permissions, const std::string& prefix);
// Removes the figures from an error of CheckQuotas, unless MaySeeQuotaUsage. Other errors are kept.
absl::Status HideQuotaUsage(const Permissions& permissions, absl::Status error);

}  // namespace kv
