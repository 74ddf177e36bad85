#include "server/kv/rate_limiter.h"

#include <algorithm>
#include <utility>

#include "proto/internal/command.pb.h"
#include "server/kv/kv_store.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// The rate for no-ops is the quota's write rate, but at least this.
constexpr int64_t kNoOpsPerSecondMin = 1000;
// No byte quota limits no-ops, so a large one takes another token for each this many bytes.
constexpr size_t kNoOpBytesPerToken = 1024;

}  // namespace

std::string EncodeRateCharges(const Quotas& quotas, const QuotaDemands& demands, OverRate action) {
  kvd::internal::Command suffix;
  for (const QuotaDemand& demand : demands) {
    if (quotas[demand.quota].writes_per_second == 0) continue;
    std::string& charges = *suffix.mutable_rate_charges();
    if (charges.empty()) PutU8(charges, static_cast<uint8_t>(action));
    PutBytes(charges, quotas[demand.quota].prefix);
    PutU32(charges, static_cast<uint32_t>(demand.puts));
  }
  return suffix.SerializeAsString();
}

absl::Status RateLimiter::Admit(std::string& command, absl::Duration now) {
  const std::optional<CommandView> view = ReadCommand(command);
  if (!view || view->rate_charges.empty() || view->over_rate) return absl::OkStatus();
  const std::shared_ptr<const Quotas> quotas = store_->quotas();
  if (quotas == nullptr) return absl::OkStatus();
  if (buckets_.size() > 2 * kQuotasMax) buckets_.clear();  // Drop buckets of removed quotas.
  ByteReader charges(view->rate_charges);
  const auto action = static_cast<OverRate>(charges.U8());
  absl::InlinedVector<std::pair<Bucket*, double>, 1> pending_charges;
  for (size_t i = 0; i < kQuotasMax && charges.ok() && !charges.AtEnd(); ++i) {
    const std::optional<size_t> index = quotas->FindPrefix(charges.Bytes());
    const uint32_t puts = charges.U32();
    if (!index || (*quotas)[*index].writes_per_second == 0) continue;
    const Quota& quota = (*quotas)[*index];
    const bool is_no_op = puts == 0;
    const int64_t limit = std::max(quota.writes_per_second, is_no_op ? kNoOpsPerSecondMin : 0);
    const auto rate = static_cast<double>(limit);
    const size_t tokens = is_no_op ? 1 + view->body.size() / kNoOpBytesPerToken : puts;
    Buckets& buckets = buckets_[quota.prefix];
    Bucket& bucket = is_no_op ? buckets.no_ops : buckets.puts;
    // Refill the bucket for the time that has passed. If the rate has changed, refill it
    // completely, because tokens taken at a higher rate could otherwise block writes for a long
    // time.
    const double still_taken = bucket.taken - rate * absl::ToDoubleSeconds(now - bucket.at);
    const bool rate_changed = rate != bucket.rate;
    bucket = {.rate = rate, .taken = rate_changed ? 0 : std::max(still_taken, 0.0), .at = now};
    pending_charges.emplace_back(&bucket, tokens);
    // A full bucket admits a transaction of any size, and then takes longer to refill.
    if (bucket.taken == 0 || bucket.taken + static_cast<double>(tokens) <= rate) continue;
    if (is_no_op) return NoOpRateError(quota, limit);
    if (action == OverRate::kRefuse) return RateError(quota);
    // Admit the command without taking tokens, but mark it so that the state machine rejects it if
    // it would put a key under a rate-limited prefix.
    kvd::internal::Command mark;
    mark.set_over_rate(true);
    command += mark.SerializeAsString();
    return absl::OkStatus();
  }
  for (const auto& [bucket, tokens] : pending_charges) bucket->taken += tokens;
  return absl::OkStatus();
}

}  // namespace kv
