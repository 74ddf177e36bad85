#include "server/kv/quota_check.h"

#include <algorithm>
#include <set>

#include "absl/strings/escaping.h"
#include "base/status.h"
#include "base/text.h"
#include "proto/error_details.h"

namespace kv {
namespace {

bool ExceedsLimit(int64_t usage, int64_t limit) { return limit > 0 && usage > limit; }

absl::Status QuotaError(const std::string& prefix, std::string_view why, std::string_view advice,
                        std::string_view flag) {
  // The command has no quotes, or kvctl would add the credentials of the user who was refused.
  return kQuotaExceededTag.AddTo(
      ResourceExhausted("quota exceeded for prefix \"{}\": {}; nothing was changed; {}, or ask an "
                        "administrator to raise {} with kvctl quota set",
                        absl::CHexEscape(prefix), why, advice, flag),
      prefix);
}

absl::Status UsageError(const Quota& quota, int64_t limit, std::string_view usage,
                        std::string_view advice, const std::string& flag) {
  return kQuotaUsageTag.AddTo(WithReason(ErrorDetails::REASON_QUOTA_EXCEEDED,
                                         QuotaError(quota.prefix, usage, advice, flag), limit),
                              flag);
}

absl::Status BytesError(const Quotas::Entry& quota, const QuotaUsage& usage, int64_t needed) {
  const std::string history_note =
      quota.measured ? fmt::format("{}% of the usage is history",
                                   100 * usage.history_bytes / std::max<int64_t>(usage.bytes(), 1))
                     : "existing data is still being measured";
  const char* advice = "compact the history";
  if (needed > quota.bytes) {
    advice = "send a smaller request";
  } else if (usage.live_bytes + needed > quota.bytes) {
    advice = "delete keys and compact the history";
  }
  return UsageError(quota, quota.bytes,
                    fmt::format("it uses {} of {} bytes, and the request needs {} more; {}",
                                usage.bytes(), quota.bytes, needed, history_note),
                    advice, "--bytes");
}

absl::Status CheckDemand(const Quotas::Entry& quota, const QuotaUsage& usage,
                         const ReadSource& source, const Writes& writes, int64_t bytes) {
  int64_t added_keys = 0;
  std::set<std::string_view> seen;
  for (const PutView& put : writes.puts) {
    if (!put.key.starts_with(quota.prefix)) continue;
    ASSIGN_OR_RETURN(const KeyRecordPtr old, source.Get(put.key));
    if (seen.insert(put.key).second && old == nullptr) ++added_keys;
    if (old != nullptr && put.ignore_value) bytes += static_cast<int64_t>(old->value_bytes());
  }
  if (ExceedsLimit(usage.bytes() + bytes, quota.bytes)) return BytesError(quota, usage, bytes);
  // Deleting a single existing key makes room for a new one. Range deletions are not credited.
  for (const KeyRange& range : writes.deletions) {
    const std::string& key = range.first;
    if (!key.starts_with(quota.prefix) || range != KeyRange::FromRequest(key, {})) continue;
    ASSIGN_OR_RETURN(const KeyRecordPtr old, source.Get(key));
    if (seen.insert(key).second && old != nullptr) --added_keys;
  }
  if (added_keys <= 0 || !ExceedsLimit(usage.keys + added_keys, quota.keys)) {
    return absl::OkStatus();
  }
  return UsageError(quota, quota.keys,
                    fmt::format("it has {} of {} keys, and the request adds {}", usage.keys,
                                quota.keys, added_keys),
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
  const QuotaUsage& usage = quotas.use(demand.quota);
  return !demand.keeps_values &&
         !ExceedsLimit(usage.bytes() + demand.bytes, quotas[demand.quota].bytes) &&
         !ExceedsLimit(usage.keys + demand.puts, quotas[demand.quota].keys);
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
  return WithReason(
      ErrorDetails::REASON_RATE_LIMITED,
      QuotaError(quota.prefix,
                 fmt::format("its limit of writes per second is {}", quota.writes_per_second),
                 "retry later", "--writes-per-second"),
      quota.writes_per_second);
}

absl::Status NoOpRateError(const Quota& quota, int64_t no_ops_per_second) {
  return WithReason(
      ErrorDetails::REASON_RATE_LIMITED,
      QuotaError(quota.prefix,
                 fmt::format("it allows {} deletions per second that find nothing to delete",
                             no_ops_per_second),
                 "retry later", "--writes-per-second"),
      no_ops_per_second);
}

absl::Status HideQuotaUsage(const Permissions& permissions, absl::Status error) {
  const std::optional<std::string> prefix = kQuotaExceededTag.SubjectOf(error);
  const std::optional<std::string> flag = kQuotaUsageTag.SubjectOf(error);
  if (!prefix || !flag || MaySeeQuotaUsage(permissions, *prefix)) return error;
  ErrorDetails details = DetailsOf(error);
  details.set_reason(ErrorDetails::REASON_QUOTA_EXCEEDED);
  details.clear_limit();
  return WithDetails(QuotaError(*prefix, "the request does not fit", "delete keys", *flag),
                     details);
}

bool MaySeeQuotaUsage(const Permissions& permissions, const std::string& prefix) {
  return permissions.MayObserve() ||
         permissions.CheckKeys(Permissions::Access::kRead, prefix, EndOfPrefix(prefix)).ok();
}

}  // namespace kv
