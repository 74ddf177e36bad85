#include "server/kv/quota_check.h"

#include <algorithm>
#include <set>

#include "absl/strings/escaping.h"
#include "base/status.h"
#include "proto/error_texts.h"

namespace kv {
namespace {

bool Passes(int64_t use, int64_t limit) { return limit > 0 && use > limit; }

absl::Status QuotaError(const Quota& quota, std::string_view why, std::string_view step,
                        std::string_view flag) {
  return kQuotaExceededTag.AddTo(
      ResourceExhausted("quota exceeded for prefix \"{}\": {}{}{}, or have root raise {} with "
                        "\"kvctl quota set\"",
                        absl::CHexEscape(quota.prefix), why, kBeforeAdviceText, step, flag),
      quota.prefix);
}

absl::Status BytesError(const Quotas::Entry& quota, const QuotaUsage& use, int64_t more) {
  const std::string share =
      quota.measured ? fmt::format("{} % of the use is history",
                                   100 * use.history_bytes / std::max<int64_t>(use.bytes(), 1))
                     : "its older data is still being measured";
  const char* step = more > quota.bytes                    ? "write less at once"
                     : use.live_bytes + more > quota.bytes ? "delete keys and compact the history"
                                                           : "compact the history";
  return QuotaError(quota,
                    fmt::format("it uses {} of {} bytes, and the request needs {} more; {}",
                                use.bytes(), quota.bytes, more, share),
                    step, "--bytes");
}

absl::Status CheckDemand(const Quotas::Entry& quota, const QuotaUsage& use,
                         const ReadSource& source, const Writes& writes, int64_t bytes) {
  int64_t keys = 0;
  std::set<std::string_view> seen;
  for (const PutView& put : writes.puts) {
    if (!put.key.starts_with(quota.prefix)) continue;
    ASSIGN_OR_RETURN(const KeyRecordPtr old, source.Get(put.key));
    if (seen.insert(put.key).second && old == nullptr) ++keys;
    if (old != nullptr && put.ignore_value) bytes += static_cast<int64_t>(old->value_bytes());
  }
  if (Passes(use.bytes() + bytes, quota.bytes)) return BytesError(quota, use, bytes);
  for (const KeyRange& range : writes.deletions) {
    const std::string& key = range.first;
    if (!key.starts_with(quota.prefix) || range != KeyRange::FromRequest(key, {})) continue;
    ASSIGN_OR_RETURN(const KeyRecordPtr old, source.Get(key));
    if (seen.insert(key).second && old != nullptr) --keys;
  }
  if (keys <= 0 || !Passes(use.keys + keys, quota.keys)) return absl::OkStatus();
  return QuotaError(
      quota,
      fmt::format("it has {} of {} keys, and the request adds {}", use.keys, quota.keys, keys),
      "delete keys", "--keys");
}

}  // namespace

QuotaDemands DemandsOf(const Quotas& quotas, const Writes& writes) {
  QuotaDemands demands;
  for (const PutView& put : writes.puts) {
    const std::optional<size_t> index = quotas.Find(put.key);
    if (!index) continue;
    auto* demand = std::ranges::find(demands, *index, &QuotaDemand::quota);
    if (demand == demands.end()) demand = &demands.emplace_back(QuotaDemand{.quota = *index});
    ++demand->puts;
    demand->bytes += VersionBytes(put.key, put.value.size());
    demand->keeps_values = demand->keeps_values || put.ignore_value;
  }
  return demands;
}

bool SurelyFits(const Quotas& quotas, const QuotaDemand& demand) {
  const QuotaUsage& use = quotas.use(demand.quota);
  return !demand.keeps_values && !Passes(use.bytes() + demand.bytes, quotas[demand.quota].bytes) &&
         !Passes(use.keys + demand.puts, quotas[demand.quota].keys);
}

absl::Status CheckQuotas(const Quotas& quotas, const ReadSource& source, const Writes& writes) {
  for (const QuotaDemand& demand : DemandsOf(quotas, writes)) {
    if (SurelyFits(quotas, demand)) continue;
    RETURN_IF_ERROR(
        CheckDemand(quotas[demand.quota], quotas.use(demand.quota), source, writes, demand.bytes));
  }
  return absl::OkStatus();
}

absl::Status CheckNoRateApplies(const Quotas& quotas, const Writes& writes) {
  for (const QuotaDemand& demand : DemandsOf(quotas, writes)) {
    if (quotas[demand.quota].writes_per_second > 0) return RateError(quotas[demand.quota]);
  }
  return absl::OkStatus();
}

absl::Status RateError(const Quota& quota) {
  return QuotaError(quota, fmt::format("{} {}", kOverRateText, quota.writes_per_second),
                    "retry after a pause", "--writes-per-second");
}

}  // namespace kv
