#include "server/api/services/kv/kv_service.h"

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
#include "server/api/admin/cluster_monitor.h"
#include "server/api/limits/admission.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/common/validate.h"
#include "server/api/services/kv/page_stream.h"
#include "server/kv/errors.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_store.h"
#include "server/kv/quota_check.h"
#include "server/kv/range.h"
#include "server/kv/ttl_leases.h"
#include "server/kv/txn.h"
#include "server/net/http/client_memory.h"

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

// The size limit for reads that are served inline, bypassing the ReadScheduler.
constexpr uint64_t kInlineReadBytesMax = uint64_t{64} << 10;
constexpr uint64_t kBurstInlineReadBytesMax = uint64_t{4} << 10;  // The same limit in a burst.
constexpr size_t kParsedOpBytes = 200;  // The estimated memory of a parsed operation.
constexpr uint64_t kPageBytes = uint64_t{1} << 20;

// Whether answering the request, or dry-running it if it is a write, reads only a few single keys.
bool IsPointRead(const RangeRequest& range) { return ReadsOneCurrentKey(range); }
bool IsPointRead(const PutRequest&) { return true; }
bool IsPointRead(const DeleteRangeRequest& deletion) { return deletion.range_end().empty(); }

bool IsPointRead(const TxnRequest& txn) {
  // The getters return empty requests for other kinds of operation, and those pass the test.
  auto is_point_op = [](const RequestOp& op) {
    return !op.has_request_txn() && IsPointRead(op.request_range()) &&
           IsPointRead(op.request_delete_range());
  };
  return txn.compare_size() + txn.success_size() + txn.failure_size() <= kPointOpsMax &&
         std::all_of(txn.compare().begin(), txn.compare().end(),
                     [](const auto& compare) { return compare.range_end().empty(); }) &&
         std::all_of(txn.success().begin(), txn.success().end(), is_point_op) &&
         std::all_of(txn.failure().begin(), txn.failure().end(), is_point_op);
}

// Whether the request is certain to read many keys. Such a read is scheduled as a long read from
// the start, so that it doesn't delay short reads.
bool SurelyReadsMany(const KvStore& store, const RangeRequest& request) {
  constexpr int64_t kManyKeys = 2000;
  const bool is_limited = request.limit() > 0 && request.limit() < kManyKeys;
  return !request.range_end().empty() && !request.count_only() && !is_limited &&
         store.mvcc()->CountAtLeast(KeyRange::FromRequest(request.key(), request.range_end())) >=
             kManyKeys;
}

View::Meter MeterOf(const ShouldContinue& should_continue) {
  return [&should_continue](uint64_t more) { return should_continue.Grow(more); };
}

// Reads a range page by page into the encoded response, to avoid a second copy in memory.
absl::StatusOr<Encoded<RangeResponse>> ReadPages(const KvService::Parts& parts,
                                                 const RangeRequest& request,
                                                 const ShouldContinue& should_continue) {
  const size_t bytes_max = parts.options.range_bytes_max;
  ASSIGN_OR_RETURN(const std::unique_ptr<RangePages> pages,
                   parts.store.OpenRange(request, kPageBytes, should_continue));
  Encoded<RangeResponse> response;
  for (bool last = false; !last;) {
    RangeResponse page;
    ASSIGN_OR_RETURN(last, pages->Next(page, &response.bytes));
    if (last) parts.context.FillHeader(page.mutable_header());
    KV_CHECK(page.AppendToString(&response.bytes));
    if (response.bytes.size() > bytes_max) return TooLargeError(bytes_max);
    if (!last && !should_continue.Hold(response.bytes.size())) return CanceledError();
  }
  return response;
}

absl::StatusOr<Encoded<RangeResponse>> ReadFromDisk(const KvService::Parts& parts,
                                                    const RangeRequest& request,
                                                    size_t /*response_bytes_max*/,
                                                    const ShouldContinue& should_continue) {
  // Holding kLongReadBytes tells the scheduler that this is a long read.
  if (SurelyReadsMany(parts.store, request) &&
      !should_continue.Hold(ReadScheduler::kLongReadBytes)) {
    return CanceledError();
  }
  // Only a range that is sorted by key and has no filters can be read in pages.
  const bool in_pages = !request.range_end().empty() && !request.count_only() &&
                        request.sort_target() == RangeRequest::KEY &&
                        CheckRangeStream(request).ok();
  if (in_pages) return ReadPages(parts, request, should_continue);
  return EncodeResponse(parts.context,
                        parts.store.Range(request, parts.context.UnpagedBytesMax(), should_continue,
                                          MeterOf(should_continue)));
}

// Answers a transaction that changes nothing in `view`.
absl::StatusOr<Encoded<TxnResponse>> ReadTxn(const KvService::Parts& parts, const View& view,
                                             const TxnRequest& request, size_t response_bytes_max,
                                             const ShouldContinue& should_continue) {
  const size_t bytes_max = std::min(parts.context.UnpagedBytesMax(), response_bytes_max);
  TxnResponse response;
  RETURN_IF_ERROR(
      AnswerTxn(view.WithMeter(MeterOf(should_continue)), request, bytes_max, response));
  return EncodeResponse<TxnResponse>(parts.context, std::move(response));
}

absl::StatusOr<Encoded<TxnResponse>> ReadFromDisk(const KvService::Parts& parts,
                                                  const TxnRequest& request,
                                                  size_t response_bytes_max,
                                                  const ShouldContinue& should_continue) {
  return ReadTxn(parts, parts.store.Latest().WithCachedScans().WithCancel(should_continue), request,
                 response_bytes_max, should_continue);
}

absl::StatusOr<KeyRead> ReadKeyFromDisk(const KvService::Parts& parts,
                                        const RangeRequest& request) {
  ASSIGN_OR_RETURN(Mvcc::Current current, parts.store.Get(request.key(), request.revision()));
  KeyRead read{request.key(), std::move(current.record), current.revision};
  const size_t bytes_max = parts.context.UnpagedBytesMax();
  if (request.keys_only() || read.response_bytes() + kKeyValueFrameBytes <= bytes_max) return read;
  return TooLargeError(bytes_max);
}

// A read, from its validation to its response. A linearizable read first waits for a read index,
// and might then continue on the raft loop, so only small cached results are served inline; other
// reads go to the ReadScheduler. Permissions are checked before a disk read, and again after it to
// catch a revocation.
template <typename Request, typename Result>
class PendingRead {
 public:
  PendingRead(const KvService::Parts& parts, const Call& call, bool serializable, Request&& request,
              Done<Result>&& done)
      : parts_(parts),
        scheduling_(ReadScheduler::Long(call)),
        principal_(call.principal),
        response_bytes_max_(call.response_bytes_max),
        serializable_(serializable),
        request_(std::move(request)),
        done_(std::move(done)) {}

  static void Start(const KvService::Parts& parts, const Call& call, bool serializable,
                    Request&& request, Done<Result>&& done) {
    auto read = std::make_unique<PendingRead>(parts, call, serializable, std::move(request),
                                              std::move(done));
    if (serializable) return Serve(std::move(read), absl::OkStatus());
    std::string_view key;
    if constexpr (kIsRange) key = read->request_.key();
    parts.context.Read(
        call,
        [read = std::move(read)](absl::Status status) mutable {
          Serve(std::move(read), std::move(status));
        },
        key);
  }

 private:
  static constexpr bool kIsRange = std::is_same_v<Request, RangeRequest>;

  static void Serve(std::unique_ptr<PendingRead> self, absl::Status status) {
    PendingRead& read = *self;
    std::optional<Mvcc::Current> cached;
    if constexpr (kIsRange) {
      if (status.ok()) cached = read.FindSmallCached();
    }
    if (status.ok()) status = read.CheckPermissions();
    if (!status.ok()) return std::move(read.done_)(std::move(status));
    if constexpr (kIsRange) {
      if (cached) return std::move(read.done_)(read.ResultOf(*std::move(cached)));
    }
    if (IsPointRead(read.request_)) read.scheduling_.kind = ReadScheduler::Kind::kPoint;
    auto run =
        [self = std::move(self)](const ShouldContinue& should_continue) -> absl::StatusOr<Result> {
      absl::StatusOr<Result> result = self->ResultFromDisk(should_continue);
      RETURN_IF_ERROR(self->CheckPermissions());
      return result;
    };
    read.parts_.reads.Run(std::move(read.scheduling_), std::move(run), std::move(read.done_));
  }

  absl::Status CheckPermissions() const {
    return parts_.context.PermissionsOf(principal_).Check(request_);
  }

  size_t ValueBytes(const Mvcc::Current& current) const {
    const bool has_value = current.record && !request_.keys_only() && !request_.count_only();
    return has_value ? current.record->value.size() : 0;
  }

  // Returns the key's record if it is in memory and may be sent now. If there is no room for it,
  // tells the scheduler its size, so that no thread builds the response only to discard it.
  std::optional<Mvcc::Current> FindSmallCached() {
    if (!ReadsOneCurrentKey(request_)) return std::nullopt;
    std::optional<Mvcc::Current> current = parts_.store.mvcc()->FindCurrent(request_.key());
    const size_t bytes = current ? request_.key().size() + ValueBytes(*current) : 0;
    if (bytes <= kBurstInlineReadBytesMax) return current;
    if (!HeldMemory(scheduling_.memory).MayRespond(bytes)) {
      scheduling_.known_bytes = bytes;
      return std::nullopt;
    }
    // It is a burst if earlier linearizable reads are still queued on the raft loop.
    const bool burst = !serializable_ && parts_.replica.answers_delayed();
    return !burst && bytes <= kInlineReadBytesMax ? std::move(current) : std::nullopt;
  }

  absl::StatusOr<Result> ResultOf(Mvcc::Current current) {
    if constexpr (std::is_same_v<Result, KeyRead>) {
      return KeyRead{std::move(*request_.mutable_key()), std::move(current.record),
                     current.revision};
    } else {
      Result encoded;
      encoded.bytes.reserve(request_.key().size() + ValueBytes(current) + 2 * kKeyValueFrameBytes);
      parts_.context.AppendHeader(encoded.bytes, current.revision);
      RangeResponse rest;
      RETURN_IF_ERROR(
          AnswerOneKey(current.record.get(), request_, kResponseBytesMax, rest, &encoded.bytes));
      KV_CHECK(rest.AppendToString(&encoded.bytes));
      return encoded;
    }
  }

  absl::StatusOr<Result> ResultFromDisk(const ShouldContinue& should_continue) const {
    if constexpr (std::is_same_v<Result, KeyRead>) {
      return ReadKeyFromDisk(parts_, request_);
    } else {
      return ReadFromDisk(parts_, request_, response_bytes_max_, should_continue);
    }
  }

  const KvService::Parts& parts_;
  ReadScheduler::Request scheduling_;
  const Principal principal_;
  const size_t response_bytes_max_;
  const bool serializable_;
  Request request_;
  Done<Result> done_;
};

template <typename Result>
void CheckAndAnswer(const KvService::Parts& parts, const Call& call, RangeRequest&& request,
                    Done<Result>&& done) {
  const bool serializable = request.serializable();
  const bool rejected = !serializable && parts.context.learner();
  absl::Status status = rejected ? ToStatus(Error::kNotSupportedForLearner) : CheckRange(request);
  if (!status.ok()) return std::move(done)(std::move(status));
  parts.metrics.CountRange();
  PendingRead<RangeRequest, Result>::Start(parts, call, serializable, std::move(request),
                                           std::move(done));
}

// Asks all members how much memory they can spare for a large deletion. Returns the smallest
// answer, or fails if that is less than `bytes`.
Task<uint64_t> AskForSpareMemory(ClusterMonitor& monitor, uint64_t bytes) {
  const absl::StatusOr<std::string> answer =
      co_await Await<absl::StatusOr<std::string>>([&](auto done) {
        monitor.ClusterStatus(ClusterMonitor::Encoding::kProtobuf, std::move(done));
      });
  CO_RETURN_IF_ERROR(answer.status());
  kvd::v1::ClusterStatusResponse cluster;
  if (!cluster.ParseFromString(*answer))
    co_return absl::InternalError("cannot parse the cluster status; nothing was changed");
  co_return CheckSpareMemory(cluster, bytes);
}

template <typename Request>
WriteAdmission<Request> AdmissionOf(const KvService::Parts& parts, const Call& call,
                                    const Request& request, const WriteMode& mode) {
  return {.store = parts.store,
          .request = request,
          .request_bytes_max = parts.options.request_bytes_max,
          .reply_bytes_max = std::min<uint64_t>(kReplyBytesMax, call.response_bytes_max),
          .deletion_bytes_max = parts.options.deletion_bytes_max,
          .needs_log = mode.needs_log};
}

template <typename Request>
std::string EncodeWrite(const Received<Request>& request, const AdmittedWrite& admitted,
                        const WriteMode& mode) {
  auto kind = kvd::internal::DELETE_RANGE;
  if constexpr (std::is_same_v<Request, PutRequest>) kind = kvd::internal::PUT;
  if constexpr (std::is_same_v<Request, TxnRequest>) kind = kvd::internal::TXN;
  std::string command = EncodeCommand(kind, request.bytes);
  command += admitted.rate_charges;
  // Members assume that a command whose version supports TTLs also has work limits, so always add
  // them to one. Each suffix sets min_version and the last value wins, so the newest comes last.
  const bool needs_limits = kind != kvd::internal::PUT && (mode.ttl_puts || !mode.fields.empty());
  if (admitted.limits || needs_limits)
    command += EncodeLimits(admitted.limits.value_or(WorkLimits()));
  if (mode.ttl_puts) command += EncodeTtlPuts();
  command += mode.fields;
  return command;
}

// Dry-runs a write on a ReadScheduler thread. Returns how to propose it, or the finished response
// if the write would change nothing.
template <typename Response, typename Request>
absl::StatusOr<std::variant<AdmittedWrite, Encoded<Response>>> DryRun(
    const KvService::Parts& parts, const Call& call, const Request& request, const WriteMode& mode,
    const ShouldContinue& should_continue) {
  const View view = parts.store.Latest().WithCachedScans().WithCancel(should_continue);
  const Permissions permissions = parts.context.PermissionsOf(call.principal);
  RETURN_IF_ERROR(permissions.Check(request));
  // A large deletion needs root, and also a monitor that can check the members' free memory.
  const bool is_root = parts.monitor != nullptr && permissions.unlimited();
  ASSIGN_OR_RETURN(
      AdmittedWrite admitted,
      AdmissionOf(parts, call, request, mode).AdmitByDryRun(view, is_root, parts.runtime));
  if (!admitted.changes_nothing) return admitted;
  if constexpr (std::is_same_v<Request, TxnRequest>) {
    return ReadTxn(parts, view, request, call.response_bytes_max, should_continue);
  } else {
    return Encoded<Response>{
        parts.context.WithHeader(ReplyWithRevision(view.revision(), Response()).body)};
  }
}

template <typename Response, typename Request>
Task<Encoded<Response>> DryRunThenPropose(const KvService::Parts& parts, Throttle& throttle,
                                          Call call, Received<Request> request, WriteMode mode) {
  const absl::Duration began = parts.runtime.Uptime();
  CO_RETURN_IF_ERROR(co_await parts.context.ReadIndex(call));
  ReadScheduler::Request read_request = ReadScheduler::Long(call);
  if (IsPointRead(request.message)) read_request.kind = ReadScheduler::Kind::kPoint;
  auto read = [&](const ShouldContinue& should_continue) {
    return DryRun<Response>(parts, call, request.message, mode, should_continue);
  };
  CO_ASSIGN_OR_RETURN(auto dry_run, co_await RunRead(parts.reads, read_request, std::move(read)));
  if (auto* response = std::get_if<Encoded<Response>>(&dry_run)) co_return std::move(*response);
  AdmittedWrite& admitted = std::get<AdmittedWrite>(dry_run);
  if (admitted.large_deletion_bytes > 0) {
    CO_ASSIGN_OR_RETURN(const uint64_t spare,
                        co_await AskForSpareMemory(*parts.monitor, admitted.large_deletion_bytes));
    admitted.limits->deletion_bytes = spare;
    call.long_running = true;
  }
  call.timeout -= parts.runtime.Uptime() - began;
  if (call.timeout <= absl::ZeroDuration()) co_return ToStatus(Error::kTimeout);
  co_return co_await Await<absl::StatusOr<Encoded<Response>>>([&](Done<Encoded<Response>> done) {
    std::string command = EncodeWrite(std::exchange(request, {}), admitted, mode);
    parts.context.ProposeThrottled(throttle, call, admitted.cost, std::move(command),
                                   std::move(done));
  });
}

template <typename Request, typename Response>
void ProposeWrite(const KvService::Parts& parts, Throttle& throttle, const Call& call,
                  Received<Request>&& request, WriteMode&& mode, Done<Encoded<Response>>&& done) {
  const std::shared_ptr<const Quotas> quotas = parts.store.quotas();
  if (quotas != nullptr) {
    done = [&parts, principal = call.principal,
            done = std::move(done)](absl::StatusOr<Encoded<Response>> response) mutable {
      if (response.ok()) return std::move(done)(std::move(response));
      parts.quotas.CountIfRejected(response.status());
      std::move(done)(HideQuotaUsage(parts.context.PermissionsOf(principal), response.status()));
    };
  }
  // Propose the write at once if it can be admitted without a dry run.
  if (const auto admitted =
          AdmissionOf(parts, call, request.message, mode).AdmitFast(quotas.get(), throttle)) {
    std::string command = EncodeWrite(request, *admitted, mode);
    return parts.context.ProposeThrottled(throttle, call, admitted->cost, std::move(command),
                                          std::move(done));
  }
  DryRunThenPropose<Response>(parts, throttle, call, std::move(request), std::move(mode))
      .Start(std::move(done));
}

// Fails a write with kNoSpace, even if validation has failed too, as in etcd. An invalid request
// never raises the NOSPACE alarm, however, because the alarm stops all clients' writes.
template <typename Response>
void RejectForSpace(const KvService::Parts& parts, const Call& call, int64_t bytes,
                    const absl::Status& valid, Done<Encoded<Response>> done) {
  if (!valid.ok()) return std::move(done)(ToStatus(Error::kNoSpace));
  parts.space.RejectWrite(bytes, parts.context.TimeoutFor(call), std::move(done));
}

// Records the operations in the metrics. Returns the number of operations plus comparisons.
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
  CheckAndAnswer(parts_, call, std::move(request), std::move(done));
}

void KvService::ReadKey(const Call& call, RangeRequest request, Done<KeyRead> done) {
  CheckAndAnswer(parts_, call, std::move(request), std::move(done));
}

template <typename Request, typename Response>
void KvService::RejectOrRetry(const Call& call, Received<Request> request, WriteMode mode,
                              Done<Response> done) {
  parts_.context.CatchUp(
      [=, this, request = std::move(request), done = std::move(done)](const absl::Status&) mutable {
        // Move from the raft loop to the pool, because checking a large request is slow.
        parts_.context.After(absl::ZeroDuration(), [=, this, request = std::move(request),
                                                    done = std::move(done)]() mutable {
          absl::Status status = parts_.context.PermissionsOf(call.principal).Check(request.message);
          if (!status.ok()) return std::move(done)(std::move(status));
          Write(call, std::move(request), mode, std::move(done));
        });
      });
}

void KvService::Put(const Call& call, Received<PutRequest> request,
                    Done<Encoded<PutResponse>> done) {
  Write(call, std::move(request), {}, std::move(done));
}

void KvService::Write(const Call& call, Received<PutRequest> request, WriteMode mode,
                      Done<Encoded<PutResponse>> done) {
  absl::Status status = CheckPut(request.message);
  if (status.ok() && !parts_.context.PermissionsOf(call.principal).Check(request.message).ok()) {
    return RejectOrRetry(call, std::move(request), std::move(mode), std::move(done));
  }
  status.Update(CheckEntryBytes(request.bytes.size(), parts_.options.request_bytes_max));
  status.Update(CheckKeyBytes(request.message, parts_.options.key_bytes_max));
  if (const int64_t bytes = QuotaCost(request.message); !parts_.space.HasRoom(bytes)) {
    return RejectForSpace(parts_, call, bytes, status, std::move(done));
  }
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountPut(request.message.key().size() + request.message.value().size());
  ProposeWrite(parts_, throttle_, call, std::move(request), std::move(mode), std::move(done));
}

void KvService::DeleteRange(const Call& call, Received<DeleteRangeRequest> request,
                            Done<Encoded<DeleteRangeResponse>> done) {
  Write(call, std::move(request), {}, std::move(done));
}

void KvService::Write(const Call& call, Received<DeleteRangeRequest> request, WriteMode mode,
                      Done<Encoded<DeleteRangeResponse>> done) {
  absl::Status status = CheckDeleteRange(request.message);
  if (status.ok() && !parts_.context.PermissionsOf(call.principal).Check(request.message).ok()) {
    return RejectOrRetry(call, std::move(request), std::move(mode), std::move(done));
  }
  status.Update(CheckEntryBytes(request.bytes.size(), parts_.options.request_bytes_max));
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountDelete();
  ProposeWrite(parts_, throttle_, call, std::move(request), std::move(mode), std::move(done));
}

void KvService::Txn(const Call& call, Received<TxnRequest> request,
                    Done<Encoded<TxnResponse>> done) {
  Write(call, std::move(request), {}, std::move(done));
}

void KvService::Write(const Call& call, Received<TxnRequest> request, WriteMode mode,
                      Done<Encoded<TxnResponse>> done) {
  absl::Status status = CheckTxn(request.message, parts_.options.txn_ops_max);
  if (status.ok() && !parts_.context.PermissionsOf(call.principal).Check(request.message).ok()) {
    return RejectOrRetry(call, std::move(request), std::move(mode), std::move(done));
  }
  const bool only_reads = IsReadOnlyTxn(request.message);
  if (!only_reads) {
    status.Update(CheckEntryBytes(request.bytes.size(), parts_.options.request_bytes_max));
    status.Update(CheckKeyBytes(request.message, parts_.options.key_bytes_max));
  }
  if (const int64_t bytes = QuotaCost(request.message); !parts_.space.HasRoom(bytes)) {
    return RejectForSpace(parts_, call, bytes, status, std::move(done));
  }
  if (!status.ok()) return std::move(done)(std::move(status));
  parts_.metrics.CountTxn();
  if (const size_t ops = CountOps(parts_.metrics, request.message); ops > kPointOpsMax) {
    // Charge the parsed transaction to the memory budget, because it may have to wait and is much
    // larger than its encoding.
    done = [held = std::make_unique<HeldMemory>(call.memory, ops * kParsedOpBytes),
            done = std::move(done)](absl::StatusOr<Encoded<TxnResponse>> response) mutable {
      held.reset();
      std::move(done)(std::move(response));
    };
  }
  if (only_reads) {
    const bool serializable = IsSerializableTxn(request.message);
    return PendingRead<TxnRequest, Encoded<TxnResponse>>::Start(
        parts_, call, serializable, std::move(request.message), std::move(done));
  }
  ProposeWrite(parts_, throttle_, call, std::move(request), std::move(mode), std::move(done));
}

void KvService::Compact(const Call& call, Received<CompactionRequest> request,
                        Done<Encoded<CompactionResponse>> done) {
  if (request.message.physical()) {
    done = [this, revision = request.message.revision(),
            done = std::move(done)](absl::StatusOr<Encoded<CompactionResponse>> response) mutable {
      if (!response.ok()) return std::move(done)(std::move(response));
      // Copy the reference first: during shutdown, Add ends the call, and `this` may then be gone.
      KvBackend& backend = parts_.backend;
      const auto wait =
          std::make_shared<CompactionWait>(&parts_.waiting, *std::move(response), std::move(done));
      parts_.waiting.Add(wait);
      backend.AwaitCompacted(revision, std::bind_front(&CompactionWait::End, wait));
    };
  }
  parts_.context.Propose(call, EncodeCommand(kvd::internal::COMPACT, request.bytes),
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
