// Decides whether the writes of a request fit their quotas. The state machine has the last word.
// The member that receives a request asks first, so that a flood stays out of the log.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "server/kv/command.h"
#include "server/kv/range.h"
#include "storage/mvcc/quotas.h"

namespace kv {

// Puts and deletions of one request. The puts point into that request.
struct Writes {
  absl::InlinedVector<PutView, 1> puts = {};
  std::vector<KeyRange> deletions = {};
};

// What the puts of a request need of one quota, as far as the request itself shows.
struct QuotaDemand {
  size_t quota = 0;  // The index in Quotas.
  int64_t puts = 0;
  int64_t bytes = 0;
  bool keeps_values = false;  // `bytes` lacks the values of puts with ignore_value.
};
using QuotaDemands = absl::InlinedVector<QuotaDemand, 1>;
QuotaDemands DemandsOf(const Quotas& quotas, const Writes& writes);

// Whether the demand fits the limits of bytes and keys, whichever keys exist.
bool SurelyFits(const Quotas& quotas, const QuotaDemand& demand);
// Fails with RESOURCE_EXHAUSTED if the puts would pass a limit of bytes or keys. Deletions of
// single keys make room for as many new keys. Reads from `source` only if SurelyFits is false.
absl::Status CheckQuotas(const Quotas& quotas, const ReadSource& source, const Writes& writes);
// Returns RateError if a put is below a prefix with a rate.
absl::Status CheckNoRateApplies(const Quotas& quotas, const Writes& writes);
absl::Status RateError(const Quota& quota);

}  // namespace kv
