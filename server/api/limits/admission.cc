#include "server/api/limits/admission.h"

#include <algorithm>
#include <functional>
#include <type_traits>

#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/rate_limiter.h"

namespace kv::api {
namespace {

// An estimate of the work to apply a command, and of the size of its response.
struct Cost {
  // If set, ranges and values are measured in this view instead of being given an assumed cost.
  const View* view = nullptr;
  uint64_t bytes = 0;     // The cost for the Throttle.
  int64_t deletions = 0;  // The number of deletions of single keys.
  bool deletes_range = false;
  // A lower bound on the number of keys in the ranges that the command reads.
  uint64_t read_keys = 0;
  uint64_t compared_keys = 0;  // Likewise, for the ranges that it compares.
  uint64_t returned = 0;       // An upper bound on the number of key-values in the response.
};

// The assumed size of a compared or rewritten value.
constexpr uint64_t kValueCost = uint64_t{256} << 10;
// Replaces kValueCost in a cluster with prefix quotas. An untrusted tenant could enlarge the value
// after admission, so this assumes the worst.
constexpr uint64_t kTenantValueCost = uint64_t{1536} << 10;
// The fixed cost of a range whose keys are only estimated, and the cost of each key in it. The
// fixed cost is high, because the estimate (Mvcc::CountAtLeast) misses small ranges and the
// recently deleted keys that a read must skip.
struct RangeCost {
  uint64_t range = 0;
  uint64_t key = 0;
};
constexpr RangeCost kReadCost = {.range = uint64_t{256} << 10, .key = 64};
constexpr RangeCost kDeletionCost = {.range = uint64_t{1} << 20, .key = 1024};
// The minimum cost of a range or value that was measured in a view. The data can grow before the
// command is applied, so this minimum keeps the Throttle from admitting more than 128 at a time.
constexpr uint64_t kMeasuredCostMin = Throttle::kCostMax / 128;
constexpr uint64_t kMeasuredKeysMax = 2048;
// Converts the duration of a dry run to a cost. Unlike a key count, the duration includes the work
// of skipping tombstones.
constexpr double kCostPerMicrosecond = 256;
// Once a transaction costs this much, its remaining ranges are not counted.
constexpr uint64_t kCountingCutoffCost = uint64_t{100} << 20;

// Adds the cost of a range. Returns the number of keys that it counted.
uint64_t AddRange(const KvStore& store, const std::string& key, const std::string& range_end,
                  const RangeCost& rate, Cost& cost) {
  if (range_end.empty() || cost.bytes >= kCountingCutoffCost) return 0;
  const KeyRange range = KeyRange::FromRequest(key, range_end);
  auto keys = static_cast<uint64_t>(store.mvcc()->CountAtLeast(range));
  // The estimate is unreliable for a small range, so count its keys if there is a view.
  const bool measures = cost.view != nullptr && keys < kMeasuredKeysMax / 2;
  if (measures) {
    KeyIterator iterator = cost.view->NewIterator(range, Direction::kAscending);
    keys = 0;
    while (keys < kMeasuredKeysMax && iterator.Next()) ++keys;
  }
  cost.bytes += (measures ? kMeasuredCostMin : rate.range) + keys * rate.key;
  return keys;
}

// Adds the cost of rewriting or comparing the values of a range.
void AddValue(const KvStore& store, const std::string& key, const std::string& range_end,
              Cost& cost) {
  if (store.quotas() != nullptr) {
    cost.bytes += kTenantValueCost;
  } else if (cost.view == nullptr || cost.bytes >= kCountingCutoffCost || !range_end.empty()) {
    cost.bytes += kValueCost;
  } else {
    KeyIterator at = cost.view->NewIterator(KeyRange::FromRequest(key, {}), Direction::kAscending);
    cost.bytes += kMeasuredCostMin + (at.Next() ? at.record().value_bytes() : 0);
  }
}

// Returns the maximum number of key-values that a range can return, which is never more than
// kReadRowsMax.
uint64_t MostReturned(const std::string& range_end, int64_t limit) {
  if (range_end.empty()) return 1;
  return limit > 0 ? std::min(static_cast<uint64_t>(limit), kReadRowsMax) : kReadRowsMax;
}

void AddCost(const KvStore& store, const etcdserverpb::DeleteRangeRequest& request, Cost& cost) {
  if (request.range_end().empty()) {
    ++cost.deletions;
  } else {
    cost.deletes_range = true;
  }
  if (request.prev_kv()) cost.returned += MostReturned(request.range_end(), /*limit=*/0);
  AddRange(store, request.key(), request.range_end(), kDeletionCost, cost);
}

void AddCost(const KvStore& store, const etcdserverpb::PutRequest& request, Cost& cost) {
  if (request.ignore_value()) AddValue(store, request.key(), {}, cost);
  if (request.prev_kv()) ++cost.returned;
}

void AddCost(const KvStore& store, const etcdserverpb::TxnRequest& request, Cost& cost) {
  for (const etcdserverpb::Compare& compare : request.compare()) {
    cost.compared_keys += AddRange(store, compare.key(), compare.range_end(), kReadCost, cost);
    if (OrdersValues(compare)) AddValue(store, compare.key(), compare.range_end(), cost);
  }
  const uint64_t before = cost.bytes;
  uint64_t costliest_branch = before;  // Only one of the branches runs.
  for (const auto* ops : {&request.success(), &request.failure()}) {
    cost.bytes = before;
    for (const etcdserverpb::RequestOp& op : *ops) {
      if (op.has_request_put()) AddCost(store, op.request_put(), cost);
      if (op.has_request_delete_range()) AddCost(store, op.request_delete_range(), cost);
      if (op.has_request_txn()) AddCost(store, op.request_txn(), cost);
      if (op.has_request_range()) {
        const etcdserverpb::RangeRequest& range = op.request_range();
        if (!range.count_only()) cost.returned += MostReturned(range.range_end(), range.limit());
        cost.read_keys += AddRange(store, range.key(), range.range_end(), kReadCost, cost);
      }
    }
    costliest_branch = std::max(costliest_branch, cost.bytes);
  }
  cost.bytes = costliest_branch;
}

// Whether the command might exceed the limit on response size or on rows read, assuming that each
// returned key-value is as large as the largest allowed request.
bool MayReturnTooMuch(const Cost& cost, uint64_t request_bytes_max, uint64_t reply_bytes_max) {
  const uint64_t key_values_that_fit = reply_bytes_max / (request_bytes_max + kKeyValueFrameBytes);
  return cost.returned > std::max<uint64_t>(key_values_that_fit, 1) ||
         cost.read_keys > kReadRowsMax / 2;
}

// Whether the quotas require a dry run. They do if a put might exceed its quota, or if the request
// both deletes keys and touches a quota's prefix, because it might then be a no-op (see
// AdmittedWrite::changes_nothing).
bool QuotasNeedDryRun(const Quotas& quotas, const Writes& writes, const QuotaDemands& demands) {
  const auto is_affected = [&](const KeyRange& range) {
    return !demands.empty() || quotas.FindOverlap(range).has_value();
  };
  return std::ranges::any_of(writes.deletions, is_affected) ||
         !std::ranges::all_of(demands, std::bind_front(SurelyFits, std::cref(quotas)));
}

// Encodes what the command counts against the quotas' write rate limits. A transaction's range
// reads delay all other writes, so the keys that it reads count too.
std::string RateChargesOf(const Cost& cost, const Quotas& quotas, QuotaDemands demands,
                          OverRate over_rate) {
  constexpr uint64_t kKeysPerWrite = 20;
  const auto writes = static_cast<int64_t>((cost.read_keys + cost.compared_keys) / kKeysPerWrite);
  for (QuotaDemand& demand : demands) demand.puts += writes;
  return EncodeRateCharges(quotas, demands, over_rate);
}

}  // namespace

template <typename Request>
std::optional<AdmittedWrite> WriteAdmission<Request>::AdmitFast(const Quotas* quotas,
                                                                const Throttle& throttle) const {
  Cost cost;
  AddCost(store, request, cost);
  if (cost.deletes_range || cost.deletions > kPointOpsMax) return std::nullopt;
  if (MayReturnTooMuch(cost, request_bytes_max, reply_bytes_max)) return std::nullopt;
  // This cost is an overestimate. That delays nobody while the throttle has headroom, but otherwise
  // a dry run must measure the real cost.
  if (cost.bytes > 0 && !throttle.HasHeadroom(cost.bytes)) return std::nullopt;
  AdmittedWrite admitted{.cost = cost.bytes};
  if (cost.bytes > 0) admitted.limits = {.deletion_bytes = deletion_bytes_max};
  if (quotas == nullptr) return admitted;
  const Writes writes = WritesOf(request);
  const QuotaDemands demands = DemandsOf(*quotas, writes);
  if (QuotasNeedDryRun(*quotas, writes, demands)) return std::nullopt;
  admitted.rate_charges = RateChargesOf(cost, *quotas, demands, OverRate::kRefuse);
  return admitted;
}

template <typename Request>
absl::StatusOr<AdmittedWrite> WriteAdmission<Request>::AdmitByDryRun(const View& view, bool is_root,
                                                                     Runtime& clock) const {
  Cost assumed;
  AddCost(store, request, assumed);
  const bool may_be_large = is_root && std::is_same_v<Request, etcdserverpb::DeleteRangeRequest>;
  const WorkLimits usual{.deletion_bytes = deletion_bytes_max};
  const WorkLimits large{.keys = kLargeDeletionKeysMax, .deletion_bytes = UINT64_MAX};
  std::optional<uint64_t> reply_limit;
  if (MayReturnTooMuch(assumed, request_bytes_max, reply_bytes_max)) reply_limit = reply_bytes_max;

  const absl::Duration began = clock.Uptime();
  ASSIGN_OR_RETURN(const WritePrecheck dry_run,
                   PrecheckWrite(view, request, may_be_large ? large : usual, reply_limit));
  Cost measured{.view = &view};
  AddCost(store, request, measured);
  const auto time_cost = static_cast<uint64_t>(absl::ToDoubleMicroseconds(clock.Uptime() - began) *
                                               kCostPerMicrosecond);
  // Charge for the measured data or for the dry run's duration, whichever costs more. The duration
  // is noisy, so its cost is capped at the assumed cost.
  AdmittedWrite admitted{.cost = std::max(measured.bytes, std::min(time_cost, assumed.bytes)),
                         .limits = usual};
  if (admitted.cost > 0) admitted.cost = std::max(admitted.cost, dry_run.deletion_bytes);
  if (dry_run.keys > usual.keys || dry_run.deletion_bytes > deletion_bytes_max) {
    admitted.limits = large;
    admitted.large_deletion_bytes = dry_run.deletion_bytes;
  }

  if (view.quotas() == nullptr) return admitted;
  const Quotas& quotas = *view.quotas();
  const Writes all = WritesOf(request);
  QuotaDemands demands = DemandsOf(quotas, all);
  const bool only_deletes = dry_run.writes.puts.empty() && QuotasNeedDryRun(quotas, all, demands);
  // A transaction that puts nothing is not rate-limited, so a client could fill the log with ones
  // that fail. If the dry run failed, return its error instead of proposing the command.
  if (only_deletes && !needs_log) RETURN_IF_ERROR(dry_run.refusal);
  RETURN_IF_ERROR(CheckQuotas(quotas, ReadSource(view), dry_run.writes));
  const bool is_no_op = only_deletes && dry_run.deletion_bytes == 0;
  if (is_no_op && needs_log) {
    // This no-op has to go into the log, so it needs a limit. A demand without puts counts
    // against the separate rate for no-ops.
    for (const KeyRange& range : all.deletions) {
      const std::optional<size_t> quota = quotas.FindOverlap(range);
      if (quota && std::ranges::count(demands, *quota, &QuotaDemand::quota) == 0) {
        demands.push_back({.quota = *quota});
      }
    }
  }
  admitted.changes_nothing = is_no_op && !needs_log;
  admitted.rate_charges = RateChargesOf(
      assumed, quotas, demands, only_deletes && !is_no_op ? OverRate::kMark : OverRate::kRefuse);
  return admitted;
}

template struct WriteAdmission<etcdserverpb::PutRequest>;
template struct WriteAdmission<etcdserverpb::DeleteRangeRequest>;
template struct WriteAdmission<etcdserverpb::TxnRequest>;

absl::StatusOr<uint64_t> CheckSpareMemory(const kvd::v1::ClusterStatusResponse& cluster,
                                          uint64_t bytes) {
  uint64_t least = UINT64_MAX;
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    const uint64_t spare = member.spare_memory_bytes();
    if (spare == 0 && member.standby()) continue;  // Voters don't wait for a standby.
    least = std::min(least, spare);
    if (spare >= bytes) continue;
    return WithReason(
        ErrorDetails::REASON_TOO_MUCH_WORK,
        ResourceExhausted(
            "deleting these keys requires {} MiB of memory on every member, but member {} {}; "
            "nothing "
            "was changed; delete them in parts, for example with \"kvctl del --in-parts\"",
            bytes >> 20, member.name(),
            spare == 0 ? "has not reported its memory"
                       : fmt::format("can spare only {} MiB", spare >> 20)));
  }
  return least;
}

}  // namespace kv::api
