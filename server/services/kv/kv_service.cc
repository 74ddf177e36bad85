#include "server/services/kv/kv_service.h"

#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <type_traits>
#include <utility>
#include <variant>

#include "base/check.h"
#include "base/status.h"
#include "server/http/client_memory.h"
#include "server/kv/errors.h"
#include "server/kv/kv_machine.h"
#include "server/kv/range.h"
#include "server/kv/rate_limiter.h"
#include "server/kv/txn.h"
#include "server/limits/deletions.h"
#include "server/monitor/monitor.h"
#include "server/rpc/errors.h"
#include "server/services/common/answers.h"
#include "server/services/common/validate.h"
#include "server/services/kv/page_stream.h"

namespace kv::api {
namespace {

using etcdserverpb::CompactionRequest;
using etcdserverpb::CompactionResponse;
using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::DeleteRangeResponse;
using etcdserverpb::PutRequest;
using etcdserverpb::PutResponse;
using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::RangeStreamResponse;
using etcdserverpb::RequestOp;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

constexpr int kPointOpsMax = 8;  // The most operations and comparisons in a small transaction.
constexpr uint64_t kAtOnceBytesMax = uint64_t{64} << 10;
constexpr uint64_t kBurstAtOnceBytesMax = uint64_t{4} << 10;  // kAtOnceBytesMax under load.
constexpr size_t kParsedOpBytes = 200;
constexpr uint64_t kPageBytes = uint64_t{1} << 20;

bool IsPointRead(const RangeRequest& range) { return ReadsOneCurrentKey(range); }
bool IsPointRead(const PutRequest&) { return true; }
bool IsPointRead(const DeleteRangeRequest& deletion) { return deletion.range_end().empty(); }

bool IsPointRead(const TxnRequest& txn) {
  auto one_key = [](const RequestOp& op) {
    return !op.has_request_txn() && IsPointRead(op.request_range()) &&
           IsPointRead(op.request_delete_range());
  };
  return txn.compare_size() + txn.success_size() + txn.failure_size() <= kPointOpsMax &&
         std::all_of(txn.compare().begin(), txn.compare().end(),
                     [](const auto& compare) { return compare.range_end().empty(); }) &&
         std::all_of(txn.success().begin(), txn.success().end(), one_key) &&
         std::all_of(txn.failure().begin(), txn.failure().end(), one_key);
}

// Whether the read is long. Knowing that at its start spares the short reads its first time slice.
bool SurelyReadsMany(const KvMachine& machine, const RangeRequest& request) {
  constexpr int64_t kManyKeys = 2000;
  const bool is_limited = request.limit() > 0 && request.limit() < kManyKeys;
  return !request.range_end().empty() && !request.count_only() && !is_limited &&
         machine.CountAtLeast(KeyRange::FromRequest(request.key(), request.range_end())) >=
             kManyKeys;
}

View::Meter MeterOf(const ShouldContinue& wanted) {
  return [&wanted](uint64_t more) { return wanted.Grow(more); };
}

// Reads a range page by page into the encoded response, to avoid a second copy in memory.
absl::StatusOr<Encoded<RangeResponse>> ReadPages(const KvService::Parts& parts,
                                                 const RangeRequest& request,
                                                 const ShouldContinue& wanted) {
  const size_t bytes_max = parts.options.range_bytes_max;
  ASSIGN_OR_RETURN(const std::unique_ptr<RangePages> pages,
                   parts.machine.OpenRange(request, kPageBytes, wanted));
  Encoded<RangeResponse> response;
  for (bool last = false; !last;) {
    RangeResponse page;
    ASSIGN_OR_RETURN(last, pages->Next(page, &response.bytes));
    if (last) parts.context.FillHeader(page.mutable_header());
    KV_CHECK(page.AppendToString(&response.bytes));
    if (response.bytes.size() > bytes_max) return TooLargeError(bytes_max);
    if (!last && !wanted.Hold(response.bytes.size())) return CanceledError();
  }
  return response;
}

absl::StatusOr<Encoded<RangeResponse>> ReadFromDisk(const KvService::Parts& parts,
                                                    const RangeRequest& request,
                                                    size_t /*response_bytes_max*/,
                                                    const ShouldContinue& wanted) {
  if (SurelyReadsMany(parts.machine, request) && !wanted.Hold(ReadScheduler::kLongReadBytes)) {
    return CanceledError();
  }
  // Only a range that is sorted by key and has no filters can be read in pages.
  const bool in_pages = !request.range_end().empty() && !request.count_only() &&
                        request.sort_target() == RangeRequest::KEY &&
                        CheckRangeStream(request).ok();
  if (in_pages) return ReadPages(parts, request, wanted);
  return EncodeAnswer(parts.context, parts.machine.Range(request, parts.context.UnpagedBytesMax(),
                                                         wanted, MeterOf(wanted)));
}

// Answers a transaction that changes nothing in `view`.
absl::StatusOr<Encoded<TxnResponse>> ReadTxn(const KvService::Parts& parts, const View& view,
                                             const TxnRequest& request, size_t response_bytes_max,
                                             const ShouldContinue& wanted) {
  const size_t bytes_max = std::min(parts.context.UnpagedBytesMax(), response_bytes_max);
  TxnResponse response;
  RETURN_IF_ERROR(AnswerTxn(view.WithMeter(MeterOf(wanted)), request, bytes_max, response));
  return EncodeAnswer<TxnResponse>(parts.context, std::move(response));
}

absl::StatusOr<Encoded<TxnResponse>> ReadFromDisk(const KvService::Parts& parts,
                                                  const TxnRequest& request,
                                                  size_t response_bytes_max,
                                                  const ShouldContinue& wanted) {
  return ReadTxn(parts, parts.machine.Latest().ForManyRanges().WithCancel(wanted), request,
                 response_bytes_max, wanted);
}

// Whether the clients' memory has room for a response to the read of one key.
bool HasRoomFor(const std::weak_ptr<CallMemory>& memory, const RangeResponse& response) {
  const size_t bytes = response.kvs().empty() ? 0 : response.kvs(0).value().size();
  return bytes <= kBurstAtOnceBytesMax || HeldMemory(memory).MayRespond(bytes);
}

// Answers a read, after a read index unless it is serializable. `answer` may run on the raft loop,
// so it serves only small cached results and passes other reads to the ReadScheduler. Permissions
// are checked before a disk read, and again after it to catch a revocation.
//
// When one read index releases many reads (a burst), it serves only very small results. This
// protects the raft loop.
template <typename Request, typename Response>
void Answer(const KvService::Parts& parts, const Call& call, bool serializable, Request request,
            Done<Encoded<Response>> done) {
  auto answer = [=, &parts, from = ReadScheduler::Long(call), principal = call.principal,
                 bytes_max = call.response_bytes_max, request = std::move(request),
                 done = std::move(done)](absl::Status status) mutable {
    if (!status.ok()) return std::move(done)(std::move(status));
    std::optional<absl::StatusOr<Response>> known;
    if constexpr (std::is_same_v<Request, RangeRequest>) {
      // It is a burst if earlier linearizable reads are still queued on the raft loop.
      const bool burst = !serializable && parts.replica.answers_delayed();
      known = parts.machine.RangeAtOnce(request, burst ? kBurstAtOnceBytesMax : kAtOnceBytesMax);
      if (known && known->ok() && !HasRoomFor(from.memory, **known)) known.reset();
    }
    status = parts.context.PermissionsOf(principal).Check(request);
    if (!status.ok()) return std::move(done)(std::move(status));
    if (known && known->ok())
      return std::move(done)(EncodeAnswer(parts.context, *std::move(known)));
    if (IsPointRead(request)) from.kind = ReadScheduler::Kind::kPoint;
    auto read = [&parts, bytes_max, principal = std::move(principal), request = std::move(request)](
                    const ShouldContinue& wanted) -> absl::StatusOr<Encoded<Response>> {
      auto response = ReadFromDisk(parts, request, bytes_max, wanted);
      RETURN_IF_ERROR(parts.context.PermissionsOf(principal).Check(request));
      return response;
    };
    parts.reads.Run(std::move(from), std::move(read), std::move(done));
  };
  serializable ? answer(absl::OkStatus()) : parts.context.Read(call, std::move(answer));
}

// An estimate of the work to apply a command, and of the size of its response.
struct Cost {
  // If set, the estimate reads the disk to learn what it must otherwise assume.
  const View* view = nullptr;
  uint64_t bytes = 0;     // The cost for the Throttle.
  int64_t deletions = 0;  // The number of deletions of single keys.
  bool deletes_range = false;
  uint64_t read_keys = 0;      // A lower bound of the keys in the ranges that the command reads.
  uint64_t compared_keys = 0;  // The same for the ranges that it compares.
  uint64_t returned = 0;       // An upper bound of the key-values in the response.
};

// The assumed size of a compared or rewritten value.
constexpr uint64_t kValueCost = uint64_t{256} << 10;
// Where applications share the cluster, one could enlarge the value later. So assume the largest.
constexpr uint64_t kTenantValueCost = uint64_t{1536} << 10;
// The assumed cost of a range, and the cost of each key in it. The assumed cost is high, because
// CountAtLeast misses small ranges, and the recently deleted keys that a read must step over.
struct RangeCost {
  uint64_t range = 0;
  uint64_t key = 0;
};
constexpr RangeCost kReadCost = {.range = uint64_t{256} << 10, .key = 64};
constexpr RangeCost kDeletionCost = {.range = uint64_t{1} << 20, .key = 1024};
// The least cost of a range or a value that was measured. It may grow before the command is
// applied, so the Throttle must not admit more than 128 of them at a time.
constexpr uint64_t kMeasuredCost = Throttle::kCostMax / 128;
constexpr uint64_t kMeasuredKeysMax = 2048;
constexpr double kMicrosecondCost = 256;  // Only the time of a measurement shows deleted keys.
// Once a transaction costs this much, its remaining ranges are not counted.
constexpr uint64_t kCountedMax = uint64_t{100} << 20;

// Adds the cost of a range. Returns the number of keys that it counted.
uint64_t AddRange(const KvMachine& machine, const std::string& key, const std::string& range_end,
                  const RangeCost& rate, Cost& cost) {
  if (range_end.empty() || cost.bytes >= kCountedMax) return 0;
  const KeyRange range = KeyRange::FromRequest(key, range_end);
  auto keys = static_cast<uint64_t>(machine.CountAtLeast(range));
  const bool measures = cost.view != nullptr && keys < kMeasuredKeysMax / 2;
  if (measures) {
    KeyIterator iterator = cost.view->NewIterator(range, Direction::kAscending);
    for (keys = 0; keys < kMeasuredKeysMax && iterator.Next();) ++keys;
  }
  cost.bytes += (measures ? kMeasuredCost : rate.range) + keys * rate.key;
  return keys;
}

// Adds the cost of rewriting or comparing the values of a range.
void AddValue(const KvMachine& machine, const std::string& key, const std::string& range_end,
              Cost& cost) {
  if (machine.quotas() != nullptr) {
    cost.bytes += kTenantValueCost;
  } else if (cost.view == nullptr || cost.bytes >= kCountedMax || !range_end.empty()) {
    cost.bytes += kValueCost;
  } else {
    KeyIterator at = cost.view->NewIterator(KeyRange::FromRequest(key, {}), Direction::kAscending);
    cost.bytes += kMeasuredCost + (at.Next() ? at.record().value_bytes() : 0);
  }
}

// The most key-values that a range returns. No response has more than kReadRowsMax.
uint64_t MostReturned(const std::string& range_end, int64_t limit) {
  if (range_end.empty()) return 1;
  return limit > 0 ? std::min(static_cast<uint64_t>(limit), kReadRowsMax) : kReadRowsMax;
}

void AddCost(const KvMachine& machine, const DeleteRangeRequest& request, Cost& cost) {
  if (request.range_end().empty()) {
    ++cost.deletions;
  } else {
    cost.deletes_range = true;
  }
  if (request.prev_kv()) cost.returned += MostReturned(request.range_end(), /*limit=*/0);
  AddRange(machine, request.key(), request.range_end(), kDeletionCost, cost);
}

void AddCost(const KvMachine& machine, const PutRequest& request, Cost& cost) {
  if (request.ignore_value()) AddValue(machine, request.key(), {}, cost);
  if (request.prev_kv()) ++cost.returned;
}

void AddCost(const KvMachine& machine, const TxnRequest& request, Cost& cost) {
  for (const etcdserverpb::Compare& compare : request.compare()) {
    cost.compared_keys += AddRange(machine, compare.key(), compare.range_end(), kReadCost, cost);
    if (OrdersValues(compare)) AddValue(machine, compare.key(), compare.range_end(), cost);
  }
  const uint64_t before = cost.bytes;
  uint64_t most = before;  // Only one of the branches runs.
  for (const auto* ops : {&request.success(), &request.failure()}) {
    cost.bytes = before;
    for (const RequestOp& op : *ops) {
      if (op.has_request_put()) AddCost(machine, op.request_put(), cost);
      if (op.has_request_delete_range()) AddCost(machine, op.request_delete_range(), cost);
      if (op.has_request_txn()) AddCost(machine, op.request_txn(), cost);
      if (op.has_request_range()) {
        const RangeRequest& range = op.request_range();
        if (!range.count_only()) cost.returned += MostReturned(range.range_end(), range.limit());
        cost.read_keys += AddRange(machine, range.key(), range.range_end(), kReadCost, cost);
      }
    }
    most = std::max(most, cost.bytes);
  }
  cost.bytes = most;
}

// Returns the cost of a command for the Throttle, as measured in `view`.
template <typename Request>
uint64_t MeasureCost(const KvService::Parts& parts, const View& view, const Request& request,
                     uint64_t assumed) {
  const absl::Duration began = parts.runtime.Uptime();
  Cost cost{.view = &view};
  AddCost(parts.machine, request, cost);
  const double time = absl::ToDoubleMicroseconds(parts.runtime.Uptime() - began) * kMicrosecondCost;
  return std::max(cost.bytes, std::min(static_cast<uint64_t>(time), assumed));
}

// Returns the memory for a large deletion (deletions.h), or 0 if the request has the usual limits.
template <typename Request>
absl::StatusOr<uint64_t> CheckDeletionsBy(const KvService::Parts& parts, const Principal& principal,
                                          const View& view, const Request& request) {
  if constexpr (std::is_same_v<Request, DeleteRangeRequest>) {
    if (parts.monitor != nullptr && parts.machine.cluster_version() >= kLargeDeletionVersion &&
        parts.context.PermissionsOf(principal).CheckRoot().ok()) {
      return MeasureLargeDeletion(view, request, parts.options.deletion_bytes_max);
    }
  }
  RETURN_IF_ERROR(CheckDeletions(view, request, parts.options.deletion_bytes_max));
  return uint64_t{0};
}

Task<> AskForSpareMemory(Monitor& monitor, uint64_t bytes) {
  const absl::StatusOr<std::string> answer = co_await Await<absl::StatusOr<std::string>>(
      [&](auto done) { monitor.ClusterStatus(Monitor::Encoding::kProtobuf, std::move(done)); });
  CO_RETURN_IF_ERROR(answer.status());
  kvd::v1::ClusterStatusResponse cluster;
  if (!cluster.ParseFromString(*answer))
    co_return absl::InternalError("the members' status is malformed; nothing was changed");
  co_return CheckSpareMemory(cluster, bytes);
}

// What the check of a command has found.
struct Checked {
  uint64_t cost = 0;         // See MeasureCost.
  uint64_t large_bytes = 0;  // See CheckDeletionsBy.
};

// Runs `check` on a reading thread, and proposes the command if it passes.
template <typename Response, typename Check>
Task<Encoded<Response>> CheckThenPropose(const KvService::Parts& parts, Throttle& throttle,
                                         Call call, Check check, std::string command) {
  const absl::Duration began = parts.runtime.Uptime();
  // Wait for a read index first, because on a stale state `check` could count too few keys.
  CO_RETURN_IF_ERROR(co_await parts.context.ReadIndex(call));
  CO_ASSIGN_OR_RETURN(const Checked checked,
                      co_await RunRead(parts.reads, ReadScheduler::Long(call), std::move(check)));
  if (checked.large_bytes > 0) {
    CO_RETURN_IF_ERROR(co_await AskForSpareMemory(*parts.monitor, checked.large_bytes));
    command = EncodeCommand(kvd::internal::DELETE_RANGE, std::string(ReadCommand(command)->body),
                            kLargeDeletionVersion);
    call.long_running = true;
  }
  call.timeout -= parts.runtime.Uptime() - began;
  if (call.timeout <= absl::ZeroDuration()) co_return ToStatus(Error::kTimeout);
  co_return co_await Await<absl::StatusOr<Encoded<Response>>>([&](auto done) {
    parts.context.ProposeThrottled<Response>(throttle, call, checked.cost, std::move(command),
                                             std::move(done));
  });
}

// Proposes a write, unless it deletes too much or its response would be too large.
template <typename Request, typename Response>
void ProposeChecked(const KvService::Parts& parts, Throttle& throttle, const Call& call,
                    Received<Request> request, std::string_view rate_charges,
                    Done<Encoded<Response>> done) {
  constexpr auto kKind = std::is_same_v<Request, PutRequest>   ? kvd::internal::PUT
                         : std::is_same_v<Request, TxnRequest> ? kvd::internal::TXN
                                                               : kvd::internal::DELETE_RANGE;
  Cost cost;
  AddCost(parts.machine, request.message, cost);
  std::string command = EncodeCommand(kKind, std::move(request.bytes));
  command += rate_charges;
  // Propose small commands directly, because `check` below costs a read index and a disk read.
  const uint64_t reply_max = std::min<uint64_t>(kReplyBytesMax, call.response_bytes_max);
  const uint64_t fitting = reply_max / (parts.options.request_bytes_max + kKeyValueFrameBytes);
  const bool returns_much =
      cost.returned > std::max<uint64_t>(fitting, 1) || cost.read_keys > kReadRowsMax / 2;
  const bool deletes_much = cost.deletes_range || cost.deletions > kPointOpsMax;
  // While the throttle has plenty, the assumed cost delays nobody, so it need not be measured.
  if (!returns_much && !deletes_much && (cost.bytes == 0 || throttle.HasPlenty(cost.bytes))) {
    return parts.context.ProposeThrottled(throttle, call, cost.bytes, std::move(command),
                                          std::move(done));
  }
  auto check = [=, &parts, principal = call.principal, message = std::move(request.message)](
                   const ShouldContinue& wanted) -> absl::StatusOr<Checked> {
    const View view = parts.machine.Latest().ForManyRanges().WithCancel(wanted);
    Checked checked;
    if constexpr (!std::is_same_v<Request, PutRequest>) {
      if (returns_much) RETURN_IF_ERROR(CheckReply(view, message, reply_max));
      ASSIGN_OR_RETURN(checked.large_bytes, CheckDeletionsBy(parts, principal, view, message));
    }
    checked.cost = MeasureCost(parts, view, message, cost.bytes);
    return checked;
  };
  CheckThenPropose<Response>(parts, throttle, call, std::move(check), std::move(command))
      .Start(std::move(done));
}

// The ranges of a transaction delay all other writes, so they count against the rate too.
template <typename Request>
std::string RateChargesOf(const KvService::Parts& parts, const Request& request,
                          const Quotas& quotas, QuotaDemands demands, OverRate then) {
  constexpr uint64_t kKeysPerWrite = 20;
  Cost cost;
  if constexpr (std::is_same_v<Request, TxnRequest>) AddCost(parts.machine, request, cost);
  const auto writes = static_cast<int64_t>((cost.read_keys + cost.compared_keys) / kKeysPerWrite);
  for (QuotaDemand& demand : demands) demand.puts += writes;
  return EncodeRateCharges(quotas, demands, then);
}

absl::StatusOr<bool> ChangesKeys(const View& view, const Writes& writes) {
  if (!writes.puts.empty()) return true;
  for (const KeyRange& range : writes.deletions) {
    KeyIterator keys = view.NewIterator(range, Direction::kAscending);
    if (keys.Next()) return true;
    RETURN_IF_ERROR(keys.status());
  }
  return false;
}

// The outcome of a write in a View: its response if it changes nothing, or else its rate charges.
template <typename Response>
using Preview = std::variant<Encoded<Response>, std::string>;

template <typename Response, typename Request>
absl::StatusOr<Preview<Response>> PreviewWrite(const KvService::Parts& parts, const Call& call,
                                               const View& view, const Request& request,
                                               const ShouldContinue& wanted) {
  constexpr bool kIsTxn = std::is_same_v<Request, TxnRequest>;
  RETURN_IF_ERROR(parts.context.PermissionsOf(call.principal).Check(request));
  if (view.quotas() == nullptr) return std::string();
  const Quotas& quotas = *view.quotas();
  Writes writes = WritesOf(request);
  const QuotaDemands demands = DemandsOf(quotas, writes);
  if constexpr (kIsTxn) {
    ASSIGN_OR_RETURN(writes, ChosenWrites(view, request));
  }
  RETURN_IF_ERROR(CheckQuotas(quotas, ReadSource(view), writes));
  ASSIGN_OR_RETURN(const bool changes, ChangesKeys(view, writes));
  if (changes) {
    return RateChargesOf(parts, request, quotas, demands,
                         writes.puts.empty() ? OverRate::kMark : OverRate::kRefuse);
  }
  if constexpr (kIsTxn) {
    return ReadTxn(parts, view, request, call.response_bytes_max, wanted);
  } else {
    return Encoded<Response>{parts.context.WithHeader(RepliedAt(view.revision(), Response()).body)};
  }
}

// Tries a write in a linearizable view. Proposes it only if it fits its quotas and changes a key.
template <typename Response, typename Request>
Task<Encoded<Response>> PreviewThenPropose(const KvService::Parts& parts, Throttle& throttle,
                                           Call call, Received<Request> request) {
  const absl::Duration began = parts.runtime.Uptime();
  CO_RETURN_IF_ERROR(co_await parts.context.ReadIndex(call));
  ReadScheduler::Request from = ReadScheduler::Long(call);
  if (IsPointRead(request.message)) from.kind = ReadScheduler::Kind::kPoint;
  auto read = [&](const ShouldContinue& wanted) {
    const View view = parts.machine.Latest().ForManyRanges().WithCancel(wanted);
    return PreviewWrite<Response>(parts, call, view, request.message, wanted);
  };
  absl::StatusOr<Preview<Response>> preview = co_await RunRead(parts.reads, from, std::move(read));
  CO_RETURN_IF_ERROR(preview.status());
  if (auto* response = std::get_if<Encoded<Response>>(&*preview)) co_return std::move(*response);
  call.timeout -= parts.runtime.Uptime() - began;
  if (call.timeout <= absl::ZeroDuration()) co_return ToStatus(Error::kTimeout);
  co_return co_await Await<absl::StatusOr<Encoded<Response>>>([&](Done<Encoded<Response>> done) {
    ProposeChecked(parts, throttle, call, std::move(request), std::get<std::string>(*preview),
                   std::move(done));
  });
}

// Keeps floods below a quota out of the log. A put gets a preview if it may not fit. A deletion
// always gets one: no limit refuses it, so deletions of missing keys could fill the log.
template <typename Request, typename Response>
void ProposeWrite(const KvService::Parts& parts, Throttle& throttle, const Call& call,
                  Received<Request> request, Done<Encoded<Response>> done) {
  std::string rate_charges;
  if (const std::shared_ptr<const Quotas> quotas = parts.machine.quotas()) {
    done = [&parts, done = std::move(done)](absl::StatusOr<Encoded<Response>> response) mutable {
      if (!response.ok()) parts.quotas.CountIfRefusal(response.status());
      std::move(done)(std::move(response));
    };
    const Writes writes = WritesOf(request.message);
    const QuotaDemands demands = DemandsOf(*quotas, writes);
    const auto is_affected = [&](const KeyRange& range) {
      return !demands.empty() || quotas->FindOverlap(range).has_value();
    };
    if (std::ranges::any_of(writes.deletions, is_affected) ||
        !std::ranges::all_of(demands, std::bind_front(SurelyFits, std::cref(*quotas)))) {
      return PreviewThenPropose<Response>(parts, throttle, call, std::move(request))
          .Start(std::move(done));
    }
    rate_charges = RateChargesOf(parts, request.message, *quotas, demands, OverRate::kRefuse);
  }
  ProposeChecked(parts, throttle, call, std::move(request), rate_charges, std::move(done));
}

// Fails a write with kNoSpace, which takes precedence over validation errors, as in etcd. Only a
// valid request also raises the NOSPACE alarm, because the alarm stops all clients' writes.
template <typename Response>
void RefuseForSpace(const KvService::Parts& parts, const Call& call, int64_t bytes,
                    const absl::Status& valid, Done<Encoded<Response>> done) {
  if (!valid.ok()) return std::move(done)(ToStatus(Error::kNoSpace));
  parts.context.RaiseNoSpace(call, bytes, std::move(done));
}

// Counts the operations in the metrics. Returns their number, with that of the comparisons.
size_t CountOps(Metrics& metrics, const TxnRequest& request) {
  auto count = static_cast<size_t>(request.compare_size());
  for (const auto* ops : {&request.success(), &request.failure()}) {
    for (const RequestOp& op : *ops) {
      const PutRequest& put = op.request_put();
      if (op.has_request_range()) metrics.CountRange();
      if (op.has_request_delete_range()) metrics.CountDelete();
      if (op.has_request_put()) metrics.CountPut(put.key().size() + put.value().size());
      count += 1 + (op.has_request_txn() ? CountOps(metrics, op.request_txn()) : 0);
    }
  }
  return count;
}

// Responds to a physical compaction once the compacted revisions are deleted. That can take long,
// so a shutdown ends the wait.
class CompactionWait final : public WaitingCall,
                             public std::enable_shared_from_this<CompactionWait> {
 public:
  CompactionWait(WaitingCalls* waiting, Encoded<CompactionResponse> response,
                 Done<Encoded<CompactionResponse>> done)
      : WaitingCall(/*needs_leader=*/false),
        waiting_(waiting),
        response_(std::move(response)),
        done_(std::move(done)) {}

  void End(absl::Status status) override {
    if (answered_.exchange(true)) return;
    waiting_->Remove(shared_from_this());
    if (status.ok()) return std::move(done_)(std::move(response_));
    std::move(done_)(AppliedWithoutResponse(fmt::format(
        "this member has not deleted the compacted revisions yet: {}", Message(status))));
  }

 private:
  WaitingCalls* const waiting_;
  std::atomic<bool> answered_ = false;
  Encoded<CompactionResponse> response_;
  Done<Encoded<CompactionResponse>> done_;
};

}  // namespace

void KvService::Range(const Call& call, RangeRequest request, Done<Encoded<RangeResponse>> done) {
  const bool refused = !request.serializable() && parts_.context.learner();
  absl::Status status = refused ? ToStatus(Error::kNotSupportedForLearner) : CheckRange(request);
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountRange();
  const bool serializable = request.serializable();
  Answer(parts_, call, serializable, std::move(request), std::move(done));
}

template <typename Request, typename Response>
void KvService::RefuseOrRepeat(void (KvService::*method)(const Call&, Received<Request>,
                                                         Done<Response>),
                               const Call& call, Received<Request> request, Done<Response> done) {
  parts_.context.CatchUp(
      [=, this, request = std::move(request), done = std::move(done)](const absl::Status&) mutable {
        // Move from the raft loop to the pool, because checking a large request is slow.
        parts_.context.After(absl::ZeroDuration(), [=, this, request = std::move(request),
                                                    done = std::move(done)]() mutable {
          absl::Status status = parts_.context.PermissionsOf(call.principal).Check(request.message);
          if (!status.ok()) return std::move(done)(std::move(status));
          (this->*method)(call, std::move(request), std::move(done));
        });
      });
}

void KvService::Put(const Call& call, Received<PutRequest> request,
                    Done<Encoded<PutResponse>> done) {
  absl::Status status = CheckPut(request.message);
  if (status.ok() && !parts_.context.PermissionsOf(call.principal).Check(request.message).ok()) {
    return RefuseOrRepeat(&KvService::Put, call, std::move(request), std::move(done));
  }
  status.Update(CheckEntryBytes(request.bytes.size(), parts_.options.request_bytes_max));
  if (const int64_t bytes = QuotaCost(request.message); !parts_.space.HasRoom(bytes)) {
    return RefuseForSpace(parts_, call, bytes, status, std::move(done));
  }
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountPut(request.message.key().size() + request.message.value().size());
  ProposeWrite(parts_, throttle_, call, std::move(request), std::move(done));
}

void KvService::DeleteRange(const Call& call, Received<DeleteRangeRequest> request,
                            Done<Encoded<DeleteRangeResponse>> done) {
  absl::Status status = CheckDeleteRange(request.message);
  if (status.ok() && !parts_.context.PermissionsOf(call.principal).Check(request.message).ok()) {
    return RefuseOrRepeat(&KvService::DeleteRange, call, std::move(request), std::move(done));
  }
  status.Update(CheckEntryBytes(request.bytes.size(), parts_.options.request_bytes_max));
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountDelete();
  ProposeWrite(parts_, throttle_, call, std::move(request), std::move(done));
}

void KvService::Txn(const Call& call, Received<TxnRequest> request,
                    Done<Encoded<TxnResponse>> done) {
  absl::Status status = CheckTxn(request.message, parts_.options.txn_ops_max);
  if (status.ok() && !parts_.context.PermissionsOf(call.principal).Check(request.message).ok()) {
    return RefuseOrRepeat(&KvService::Txn, call, std::move(request), std::move(done));
  }
  const bool only_reads = OnlyReads(request.message);
  if (!only_reads) {
    status.Update(CheckEntryBytes(request.bytes.size(), parts_.options.request_bytes_max));
  }
  if (const int64_t bytes = QuotaCost(request.message); !parts_.space.HasRoom(bytes)) {
    return RefuseForSpace(parts_, call, bytes, status, std::move(done));
  }
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountTxn();
  if (const size_t ops = CountOps(parts_.metrics, request.message); ops > kPointOpsMax) {
    // The transaction may wait in its parsed form, which is much larger than its encoding.
    done = [held = std::make_unique<HeldMemory>(call.memory, ops * kParsedOpBytes),
            done = std::move(done)](absl::StatusOr<Encoded<TxnResponse>> response) mutable {
      held.reset();
      std::move(done)(std::move(response));
    };
  }
  if (only_reads) {
    const bool serializable = OnlySerializable(request.message);
    return Answer(parts_, call, serializable, std::move(request.message), std::move(done));
  }
  ProposeWrite(parts_, throttle_, call, std::move(request), std::move(done));
}

void KvService::Compact(const Call& call, Received<CompactionRequest> request,
                        Done<Encoded<CompactionResponse>> done) {
  if (request.message.physical()) {
    done = [this, revision = request.message.revision(),
            done = std::move(done)](absl::StatusOr<Encoded<CompactionResponse>> response) mutable {
      if (!response.ok()) return std::move(done)(std::move(response));
      KvMachine& machine = parts_.machine;  // At shutdown, `this` may be freed after Add.
      const auto wait =
          std::make_shared<CompactionWait>(&parts_.waiting, *std::move(response), std::move(done));
      parts_.waiting.Add(wait);
      machine.AwaitCompacted(revision, std::bind_front(&CompactionWait::End, wait));
    };
  }
  parts_.context.Propose(call, EncodeCommand(kvd::internal::COMPACT, std::move(request.bytes)),
                         std::move(done));
}

void KvService::RangeStream(const Call& call, RangeRequest request,
                            Writer<RangeStreamResponse>* writer) {
  absl::Status status = CheckRangeStream(request);
  if (!status.ok()) return writer->Finish(std::move(status));
  const auto shape = [this](RangeResponse page, Revision, bool last) {
    if (last) parts_.context.FillHeader(page.mutable_header());
    RangeStreamResponse response;
    *response.mutable_range_response() = std::move(page);
    return response;
  };
  SendPages(call, std::move(request), shape, writer)
      .Start(std::bind_front(&Writer<RangeStreamResponse>::Finish, writer));
}

}  // namespace kv::api
