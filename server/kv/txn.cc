#include "server/kv/txn.h"

#include <fmt/format.h>

#include <algorithm>
#include <compare>
#include <span>
#include <type_traits>
#include <utility>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "base/coverage.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"

namespace kv {
namespace {

using etcdserverpb::Compare;
using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::DeleteRangeResponse;
using etcdserverpb::PutResponse;
using etcdserverpb::RangeRequest;
using etcdserverpb::RequestOp;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

// Counts the stored keys and values that a command touches, and fails once a limit is exceeded.
class CommandWork {
 public:
  // Pass nullopt for no limits, as for a cancellable read that does not block the apply loop.
  explicit CommandWork(std::optional<WorkLimits> limits) : limits_(limits) {}

  bool counts_bytes() const { return limits_ && limits_->deletion_bytes; }
  int64_t keys() const { return keys_; }
  uint64_t deletion_bytes() const { return deletion_bytes_; }
  uint64_t cost() const { return static_cast<uint64_t>(keys_) * Batch::kRowCost + compared_bytes_; }

  absl::Status AddKeys(int64_t keys) {
    keys_ += keys;
    if (!limits_ || keys_ <= limits_->keys) return absl::OkStatus();
    return WithReason(
        ErrorDetails::REASON_TOO_MUCH_WORK,
        ResourceExhausted(
            "the request compares or deletes more than {} keys (the per-request limit); nothing "
            "was changed; use smaller ranges, or delete them with \"kvctl del --in-parts\"",
            limits_->keys),
        limits_->keys);
  }
  absl::Status Delete(std::string_view key, const RecordView& record) {
    deletion_bytes_ += MemoryToDelete(key, record);
    if (!counts_bytes() || deletion_bytes_ <= *limits_->deletion_bytes) return absl::OkStatus();
    return WithReason(
        ErrorDetails::REASON_TOO_MUCH_WORK,
        ResourceExhausted(
            "deleting these keys needs more than {} bytes of memory (the per-request limit); "
            "nothing was changed; delete them in parts, for example with \"kvctl del --in-parts\"",
            *limits_->deletion_bytes),
        limits_->deletion_bytes);
  }
  absl::Status KeepValue(const KeyRecord& record) {
    kept_bytes_ += record.value_bytes();
    if (!limits_ || kept_bytes_ <= kIgnoreValueBytesMax) return absl::OkStatus();
    return WithReason(
        ErrorDetails::REASON_TOO_MUCH_WORK,
        ResourceExhausted(
            "the transaction rewrites more than {} bytes of values with ignore_value (the "
            "per-transaction limit); nothing was changed; split it into smaller ones",
            kIgnoreValueBytesMax),
        kIgnoreValueBytesMax);
  }
  absl::Status CompareBytes(uint64_t bytes) {
    compared_bytes_ += bytes;
    if (!limits_ || compared_bytes_ <= kComparedBytesMax) return absl::OkStatus();
    return WithReason(
        ErrorDetails::REASON_TOO_MUCH_WORK,
        ResourceExhausted(
            "the transaction compares more than {} bytes of keys and values (the per-transaction "
            "limit); nothing was changed; compare revisions, or use smaller ranges",
            kComparedBytesMax),
        kComparedBytesMax);
  }

 private:
  const std::optional<WorkLimits> limits_;
  int64_t keys_ = 0;
  uint64_t deletion_bytes_ = 0;
  uint64_t kept_bytes_ = 0;
  uint64_t compared_bytes_ = 0;
};

// Whether `compare` needs the record's value. An equality test needs it only if the lengths match.
bool NeedsValue(const Compare& compare, const RecordView& record) {
  return OrdersValues(compare) ||
         (compare.target() == Compare::VALUE && record.value_bytes() == compare.value().size());
}

// Evaluates `compare`. As in etcd, an unset operand is zero, and an unknown operator yields true.
bool EvaluateCompare(const Compare& compare, const RecordView& record) {
  std::strong_ordering order = std::strong_ordering::equal;
  switch (compare.target()) {
    case Compare::VERSION:
      order = record.version <=> compare.version();
      break;
    case Compare::CREATE:
      order = record.create <=> compare.create_revision();
      break;
    case Compare::MOD:
      order = record.mod <=> compare.mod_revision();
      break;
    case Compare::VALUE:
      // If the value isn't needed, the lengths differ, so any order other than "equal" will do.
      order = NeedsValue(compare, record) ? record.value <=> compare.value()
                                          : std::strong_ordering::greater;
      break;
    case Compare::LEASE:
      order = record.lease <=> compare.lease();
      break;
    default:
      break;
  }
  switch (compare.result()) {
    case Compare::EQUAL:
      return order == 0;
    case Compare::NOT_EQUAL:
      return order != 0;
    case Compare::GREATER:
      return order > 0;
    case Compare::LESS:
      return order < 0;
    default:
      return true;
  }
}

// As in etcd, a missing key fails every value comparison, and its other fields count as zero.
bool EvaluateForMissingKey(const Compare& compare) {
  return compare.target() != Compare::VALUE && EvaluateCompare(compare, RecordView{});
}

absl::StatusOr<bool> EvaluateCompare(const ReadSource& source, const Compare& compare,
                                     CommandWork& work) {
  if (compare.range_end().empty()) {
    ASSIGN_OR_RETURN(KeyRecordPtr record, source.Get(compare.key()));
    if (record == nullptr) return EvaluateForMissingKey(compare);
    if (NeedsValue(compare, ViewOf(*record))) {
      RETURN_IF_ERROR(work.CompareBytes(record->value_bytes()));
      record = source.WithValue(std::move(record));
    }
    return EvaluateCompare(compare, ViewOf(*record));
  }
  KeyIterator iterator = source.NewIterator(
      KeyRange::FromRequest(compare.key(), compare.range_end()), Direction::kAscending);
  RETURN_IF_ERROR(work.AddKeys(kRangeKeys));
  bool found_key = false;
  while (iterator.Next()) {
    found_key = true;
    RETURN_IF_ERROR(work.AddKeys(1));
    if (work.counts_bytes()) RETURN_IF_ERROR(work.CompareBytes(iterator.key().size()));
    if (NeedsValue(compare, iterator.record())) {
      RETURN_IF_ERROR(work.CompareBytes(iterator.record().value_bytes()));
      if (!iterator.ReadValue()) break;
    }
    if (!EvaluateCompare(compare, iterator.record())) return false;
  }
  RETURN_IF_ERROR(source.Require(iterator.status()));
  return found_key || EvaluateForMissingKey(compare);
}

// What a transaction and its nested transactions do, given the results of their comparisons.
struct TxnPlan {
  // The branch that each transaction takes, in pre-order. True stands for the `success` branch.
  using Path = absl::InlinedVector<bool, 16>;
  Path path;
  // The reads, puts and deletions in those branches, in order.
  absl::InlinedVector<const RequestOp*, 128> ops;
};

// Reads the branches of a path in order, during a later pass over the same transaction.
using PathReader = TxnPlan::Path::const_iterator;

absl::Status EvaluateCompares(const ReadSource& source, const TxnRequest& request,
                              CommandWork& work, TxnPlan& plan) {
  bool succeeded = true;
  for (const Compare& compare : request.compare()) {
    ASSIGN_OR_RETURN(succeeded, EvaluateCompare(source, compare, work));
    if (!succeeded) break;
  }
  plan.path.push_back(succeeded);
  for (const RequestOp& op : succeeded ? request.success() : request.failure()) {
    if (op.has_request_txn()) {
      RETURN_IF_ERROR(EvaluateCompares(source, op.request_txn(), work, plan));
    } else {
      plan.ops.push_back(&op);
    }
  }
  return absl::OkStatus();
}

// Fails if the revision is in the future or compacted. A negative revision means "the newest", but
// as in etcd, it is still compared with the compacted revision and may fail that check.
absl::Status CheckRead(const RangeRequest& request, const AppliedState& state) {
  if (request.revision() == 0) return absl::OkStatus();
  if (request.revision() > state.revision) return FutureRevisionError();
  if (request.revision() < state.compacted) return CompactedError();
  return absl::OkStatus();
}

absl::Status CheckPut(const ReadSource& source, const PutView& put, CommandWork& work) {
  if (put.lease != 0 && !source.HasLease(put.lease)) return ToStatus(api::Error::kLeaseNotFound);
  if (!put.ignore_value && !put.ignore_lease) return absl::OkStatus();
  ASSIGN_OR_RETURN(const KeyRecordPtr record, source.GetWithoutValue(put.key));
  if (record == nullptr) return ToStatus(api::Error::kKeyNotFound);
  return put.ignore_value ? work.KeepValue(*record) : absl::OkStatus();
}

// Counts the deletion against the limits of `work`. If the request is for a range and `found` is
// given, also collects the keys of that range in `found`.
absl::Status CheckDeletion(const ReadSource& source, const DeleteRangeRequest& request,
                           CommandWork& work, std::vector<Batch::Deleted>* found = nullptr) {
  if (request.range_end().empty()) {
    if (!work.counts_bytes()) return absl::OkStatus();
    ASSIGN_OR_RETURN(const KeyRecordPtr record, source.GetWithoutValue(request.key()));
    return record == nullptr ? absl::OkStatus() : work.Delete(request.key(), ViewOf(*record));
  }
  RETURN_IF_ERROR(work.AddKeys(kRangeKeys));
  KeyIterator iterator = source.NewIterator(
      KeyRange::FromRequest(request.key(), request.range_end()), Direction::kAscending);
  while (iterator.Next()) {
    RETURN_IF_ERROR(work.AddKeys(1));
    RETURN_IF_ERROR(work.Delete(iterator.key(), iterator.record()));
    if (found != nullptr) {
      found->push_back({std::string(iterator.key()), CopyKeyRecord(iterator.record())});
    }
  }
  return source.Require(iterator.status());
}

PutView ViewOf(const etcdserverpb::PutRequest& put) {
  return {.key = put.key(),
          .value = put.value(),
          .lease = put.lease(),
          .prev_kv = put.prev_kv(),
          .ignore_value = put.ignore_value(),
          .ignore_lease = put.ignore_lease()};
}

// Validates the planned operations in order, and returns the first error.
absl::Status Check(const ReadSource& source, const AppliedState& state, const TxnPlan& plan,
                   CommandWork& work) {
  for (const RequestOp* op : plan.ops) {
    if (op->has_request_range()) {
      RETURN_IF_ERROR(CheckRead(op->request_range(), state));
    } else if (op->has_request_put()) {
      RETURN_IF_ERROR(CheckPut(source, ViewOf(op->request_put()), work));
    } else if (op->has_request_delete_range()) {
      RETURN_IF_ERROR(CheckDeletion(source, op->request_delete_range(), work));
    } else {
      return ToStatus(api::Error::kKeyNotFound);
    }
  }
  return absl::OkStatus();
}

// Adds the operation's write, or for a nested transaction, the writes of both branches.
void AddWrites(const RequestOp& op, Writes& writes) {
  if (op.has_request_put()) {
    writes.puts.push_back(ViewOf(op.request_put()));
  } else if (op.has_request_delete_range()) {
    const DeleteRangeRequest& range = op.request_delete_range();
    writes.deletions.push_back(KeyRange::FromRequest(range.key(), range.range_end()));
  } else if (op.has_request_txn()) {
    for (const RequestOp& each : op.request_txn().success()) AddWrites(each, writes);
    for (const RequestOp& each : op.request_txn().failure()) AddWrites(each, writes);
  }
}

Writes PlannedWrites(const TxnPlan& plan) {
  Writes writes;
  for (const RequestOp* op : plan.ops) AddWrites(*op, writes);
  return writes;
}

// Builds the response of a read-only transaction, following the branches on `path`.
absl::Status AnswerBranch(const View& view, const TxnRequest& request, PathReader& path,
                          uint64_t& bytes_left, TxnResponse& response) {
  response.set_succeeded(*path++);
  response.mutable_header();
  for (const RequestOp& op : response.succeeded() ? request.success() : request.failure()) {
    etcdserverpb::ResponseOp& answer = *response.add_responses();
    if (op.has_request_range()) {
      etcdserverpb::RangeResponse& range = *answer.mutable_response_range();
      range.mutable_header()->set_revision(view.revision());
      const Revision at = op.request_range().revision();
      const View read_view = at > 0 ? view.AtRevision(at) : view;
      RETURN_IF_ERROR(AnswerRange(ReadSource(read_view), op.request_range(), bytes_left, range));
      bytes_left -= std::min<uint64_t>(bytes_left, range.ByteSizeLong());
    } else if (op.has_request_txn()) {
      RETURN_IF_ERROR(
          AnswerBranch(view, op.request_txn(), path, bytes_left, *answer.mutable_response_txn()));
    } else if (op.has_request_delete_range()) {
      // The caller of AnswerTxn guarantees that this deletion matches no keys.
      answer.mutable_response_delete_range()->mutable_header()->set_revision(view.revision());
    } else {
      return absl::InternalError("a transaction with writes was sent to the read path");
    }
  }
  return absl::OkStatus();
}

absl::Status ReplyTooLargeError() {
  return AppliedWithoutResponse(
      fmt::format("its response is larger than {} bytes; read the changed keys in smaller ranges",
                  kReplyBytesMax));
}

// The space left in a response. Once it is used up, the command still runs to the end, but it
// collects no more results, and the client gets the error in `refusal` instead.
struct ReplyBudget {
  explicit ReplyBudget(bool is_wanted) : wanted(is_wanted) {}

  const bool wanted;
  uint64_t bytes = kReplyBytesMax;
  uint64_t rows = kReadRowsMax;
  absl::Status refusal;

  bool TakeKeyValue(std::string_view key, const KeyRecord& record) {
    return Take(key.size() + record.value_bytes() + kKeyValueFrameBytes);
  }
  bool Take(uint64_t more) {
    if (!wanted || !refusal.ok()) return false;
    if (more > bytes) {
      refusal = ReplyTooLargeError();
      return false;
    }
    bytes -= more;
    return true;
  }
};

void Put(Batch& batch, const PutView& put, ReplyBudget& budget, PutResponse& response) {
  KeyRecordPtr old;
  if (put.prev_kv || put.ignore_value || put.ignore_lease) old = batch.Get(put.key);
  const bool keeps_value = put.ignore_value && old != nullptr;
  const int64_t lease = put.ignore_lease && old != nullptr ? old->lease : put.lease;
  if (keeps_value) old = batch.WithValue(std::move(old));
  batch.Put(put.key, keeps_value ? old->value : std::string(put.value), lease);
  if (!budget.wanted) return;
  response.mutable_header()->set_revision(batch.read_revision());
  if (put.prev_kv && old != nullptr && budget.TakeKeyValue(put.key, *old)) {
    FillKeyValue(put.key, ViewOf(*batch.WithValue(std::move(old))), *response.mutable_prev_kv());
  }
}

// If the caller has already read the keys in the range, it passes them in `deleted`.
void DeleteRange(Batch& batch, const DeleteRangeRequest& request, ReplyBudget& budget,
                 DeleteRangeResponse& response, std::vector<Batch::Deleted> deleted = {}) {
  if (deleted.empty()) {
    deleted = batch.DeleteRange(KeyRange::FromRequest(request.key(), request.range_end()));
  } else {
    batch.DeleteAll(deleted);
  }
  if (!budget.wanted) return;
  response.set_deleted(static_cast<int64_t>(deleted.size()));
  response.mutable_header()->set_revision(batch.read_revision());
  if (!request.prev_kv()) return;
  std::span<const Batch::Deleted> rest = deleted;
  ReadAhead ahead(batch.store(), [&rest](ReadAhead& upcoming) {
    for (const Batch::Deleted& each : rest) upcoming.AddValue(ViewOf(*each.record));
  });
  for (; !rest.empty(); rest = rest.subspan(1)) {
    const Batch::Deleted& each = rest.front();
    if (!budget.TakeKeyValue(each.key, *each.record)) return;
    if (deleted.size() > 1 && !each.record->has_value()) ahead.BeforeRead();
    FillKeyValue(each.key, ViewOf(*batch.WithValue(each.record)), *response.add_prev_kvs());
  }
}

void Range(Batch& batch, const RangeRequest& request, ReplyBudget& budget,
           etcdserverpb::RangeResponse& response) {
  // A read has no effect, so skip it if nobody needs its response.
  if (!budget.wanted || !budget.refusal.ok()) return;
  const ReadSource source(batch, std::max(request.revision(), Revision{0}));
  response.mutable_header()->set_revision(batch.read_revision());
  if (!request.range_end().empty()) budget.rows -= std::min(budget.rows, uint64_t{kRangeKeys});
  batch.LimitRows(&budget.rows);
  const absl::Status status = AnswerRange(source, request, budget.bytes, response);
  batch.LimitRows(nullptr);
  if (budget.rows == 0) {
    budget.refusal = AppliedWithoutResponse(fmt::format(
        "its reads scan more than {} keys or too many large values; use separate Range requests",
        kReadRowsMax));
    return;
  }
  if (!status.ok()) {
    // Any error other than an oversized response is a failed read, which fails the whole batch.
    if (status.code() != absl::StatusCode::kResourceExhausted) batch.Require(status);
    budget.refusal = ReplyTooLargeError();
    return;
  }
  budget.Take(std::min<uint64_t>(budget.bytes, response.ByteSizeLong()));
}

void Execute(Batch& batch, const TxnRequest& request, PathReader& path, ReplyBudget& budget,
             TxnResponse& response) {
  const bool succeeded = *path++;
  if (!succeeded) COVER("kv.txn_takes_other_branch");
  response.set_succeeded(succeeded);
  response.mutable_header();
  for (const RequestOp& op : succeeded ? request.success() : request.failure()) {
    etcdserverpb::ResponseOp& answer = *response.add_responses();
    switch (op.request_case()) {
      case RequestOp::kRequestRange:
        Range(batch, op.request_range(), budget, *answer.mutable_response_range());
        break;
      case RequestOp::kRequestPut:
        Put(batch, ViewOf(op.request_put()), budget, *answer.mutable_response_put());
        break;
      case RequestOp::kRequestDeleteRange:
        DeleteRange(batch, op.request_delete_range(), budget,
                    *answer.mutable_response_delete_range());
        break;
      case RequestOp::kRequestTxn:
        Execute(batch, op.request_txn(), path, budget, *answer.mutable_response_txn());
        break;
      case RequestOp::REQUEST_NOT_SET:
        break;
    }
  }
}

template <typename Response>
Reply ReplyWithinBudget(const ReplyBudget& budget, const Response& response) {
  if (!budget.wanted) return {};
  RETURN_IF_ERROR(budget.refusal);
  return Reply(response.SerializeAsString());
}

// Estimates a command's response size without applying it. Add fails once a limit is exceeded.
class ReplyEstimate {
 public:
  ReplyEstimate(const View& view, uint64_t bytes_max)
      : view_(view), bytes_max_(bytes_max), left_{.bytes = bytes_max, .keys = kReadRowsMax} {}

  absl::Status Add(const TxnPlan& plan) {
    for (const RequestOp* op : plan.ops) {
      if (op->has_request_range()) RETURN_IF_ERROR(Add(op->request_range()));
      if (op->has_request_delete_range()) RETURN_IF_ERROR(Add(op->request_delete_range()));
      if (op->request_put().prev_kv()) RETURN_IF_ERROR(AddPrevious(op->request_put().key(), {}));
    }
    return absl::OkStatus();
  }
  absl::Status Add(const DeleteRangeRequest& request) {
    if (request.prev_kv()) RETURN_IF_ERROR(AddPrevious(request.key(), request.range_end()));
    deleted_.push_back(KeyRange::FromRequest(request.key(), request.range_end()));
    return absl::OkStatus();
  }

 private:
  absl::Status AddPrevious(const std::string& key, const std::string& range_end) {
    RangeRequest previous;
    previous.set_key(key);
    previous.set_range_end(range_end);
    return Add(previous);
  }
  absl::Status Add(const RangeRequest& request) {
    // Skip a future or compacted revision, because the state machine will reject the command.
    const Revision at = request.revision();
    if (at > view_.revision() || (at > 0 && at < view_.applied_state().compacted)) {
      return absl::OkStatus();
    }
    // Don't measure a range that overlaps an earlier deletion in this command. view_ still has the
    // deleted keys, so the estimate would be too high.
    const KeyRange range = KeyRange::FromRequest(request.key(), request.range_end());
    const auto overlaps = [&range](const KeyRange& deleted) {
      return deleted.Contains(range.first) || range.Contains(deleted.first);
    };
    if (at <= 0 && std::ranges::any_of(deleted_, overlaps)) return absl::OkStatus();
    ASSIGN_OR_RETURN(const RangeSize size,
                     MeasureRange(at > 0 ? view_.AtRevision(at) : view_, request, left_));
    if (size.bytes > left_.bytes) {
      return WithReason(
          ErrorDetails::REASON_RESPONSE_TOO_LARGE,
          ResourceExhausted(
              "the response would be larger than {} bytes (the limit for write requests); nothing "
              "was "
              "changed; use smaller ranges, omit prev_kv, or delete with \"kvctl del --in-parts\"",
              bytes_max_),
          bytes_max_);
    }
    if (size.keys > left_.keys) {
      return WithReason(
          ErrorDetails::REASON_TOO_MUCH_WORK,
          ResourceExhausted(
              "the request scans more than {} keys (the limit for write requests); nothing was "
              "changed; use smaller ranges, or delete with \"kvctl del --in-parts\"",
              kReadRowsMax),
          kReadRowsMax);
    }
    left_.bytes -= size.bytes;
    left_.keys -= size.keys;
    return absl::OkStatus();
  }

  const View& view_;
  const uint64_t bytes_max_;
  RangeSize left_;
  std::vector<KeyRange> deleted_;
};

}  // namespace

WorkLimits LimitsOf(const CommandView& command) {
  if (command.min_version >= kWorkLimitsVersion) {
    return {
        .keys = static_cast<int64_t>(std::min<uint64_t>(command.keys_max, kLargeDeletionKeysMax)),
        .deletion_bytes = command.deletion_bytes_max};
  }
  const bool is_large =
      command.kind == kvd::internal::DELETE_RANGE && command.min_version == kLargeDeletionVersion;
  return {.keys = is_large ? kLargeDeletionKeysMax : kCommandKeysMax};
}

std::string EncodeLimits(const WorkLimits& limits) {
  kvd::internal::Command suffix;
  suffix.set_min_version(kWorkLimitsVersion);
  suffix.set_keys_max(static_cast<uint64_t>(limits.keys));
  suffix.set_deletion_bytes_max(limits.deletion_bytes.value_or(UINT64_MAX));
  return suffix.SerializeAsString();
}

Writes WritesOf(const etcdserverpb::PutRequest& request) { return {.puts = {ViewOf(request)}}; }

Writes WritesOf(const DeleteRangeRequest& request) {
  return {.deletions = {KeyRange::FromRequest(request.key(), request.range_end())}};
}

Writes WritesOf(const TxnRequest& request) {
  Writes writes;
  for (const RequestOp& op : request.success()) AddWrites(op, writes);
  for (const RequestOp& op : request.failure()) AddWrites(op, writes);
  return writes;
}

template <typename Request>
absl::StatusOr<WritePrecheck> PrecheckWrite(const View& view, const Request& request,
                                            const WorkLimits& limits,
                                            std::optional<uint64_t> reply_bytes_max) {
  const ReadSource source(view);
  ReplyEstimate reply(view, reply_bytes_max.value_or(0));
  CommandWork work(limits);
  WritePrecheck precheck;
  if constexpr (std::is_same_v<Request, TxnRequest>) {
    TxnPlan plan;
    RETURN_IF_ERROR(EvaluateCompares(source, request, work, plan));
    if (reply_bytes_max) RETURN_IF_ERROR(reply.Add(plan));
    precheck.refusal = Check(source, view.applied_state(), plan, work);
    // An error in the command itself is returned in `refusal`. Any other error, such as an exceeded
    // limit, fails the precheck.
    const bool is_command_error =
        absl::IsInvalidArgument(precheck.refusal) || absl::IsOutOfRange(precheck.refusal);
    if (!is_command_error) RETURN_IF_ERROR(precheck.refusal);
    precheck.writes = PlannedWrites(plan);
  } else {
    precheck.writes = WritesOf(request);
  }
  if constexpr (std::is_same_v<Request, DeleteRangeRequest>) {
    if (reply_bytes_max) RETURN_IF_ERROR(reply.Add(request));
    RETURN_IF_ERROR(CheckDeletion(source, request, work));
  }
  precheck.keys = work.keys();
  precheck.deletion_bytes = work.deletion_bytes();
  return precheck;
}
template absl::StatusOr<WritePrecheck> PrecheckWrite(const View&, const etcdserverpb::PutRequest&,
                                                     const WorkLimits&, std::optional<uint64_t>);
template absl::StatusOr<WritePrecheck> PrecheckWrite(const View&, const DeleteRangeRequest&,
                                                     const WorkLimits&, std::optional<uint64_t>);
template absl::StatusOr<WritePrecheck> PrecheckWrite(const View&, const TxnRequest&,
                                                     const WorkLimits&, std::optional<uint64_t>);

bool OrdersValues(const Compare& compare) {
  return compare.target() == Compare::VALUE &&
         (compare.result() == Compare::GREATER || compare.result() == Compare::LESS);
}

Reply DoPut(Batch& batch, const PutView& put, bool wants_reply) {
  CommandWork work(std::nullopt);  // No limits are needed, as a put writes only one value.
  const ReadSource source(batch, 0);
  RETURN_IF_ERROR(CheckPut(source, put, work));
  if (batch.quotas() != nullptr) {
    RETURN_IF_ERROR(CheckQuotas(*batch.quotas(), source, {.puts = {put}}));
  }
  ReplyBudget budget(wants_reply);
  PutResponse response;
  Put(batch, put, budget, response);
  return ReplyWithinBudget(budget, response);
}

Reply DoDeleteRange(Batch& batch, const DeleteRangeRequest& request, const WorkLimits& limits,
                    bool wants_reply) {
  CommandWork work(limits);
  // Collect the keys during the check, so that the deletion need not read them again. This is safe
  // only if a byte limit bounds their memory.
  std::vector<Batch::Deleted> found;
  RETURN_IF_ERROR(
      CheckDeletion(ReadSource(batch, 0), request, work, work.counts_bytes() ? &found : nullptr));
  ReplyBudget budget(wants_reply);
  DeleteRangeResponse response;
  DeleteRange(batch, request, budget, response, std::move(found));
  return ReplyWithinBudget(budget, response);
}

Reply DoTxn(Batch& batch, const TxnRequest& request, const WorkLimits& limits, bool over_rate,
            bool wants_reply) {
  const ReadSource source(batch, 0);
  CommandWork work(limits);
  TxnPlan plan;
  absl::Status status = EvaluateCompares(source, request, work, plan);
  if (status.ok()) status = Check(source, batch.applied_state(), plan, work);
  if (status.ok() && batch.quotas() != nullptr) {
    const Writes writes = PlannedWrites(plan);
    status = CheckQuotas(*batch.quotas(), source, writes);
    if (over_rate) status.Update(CheckNoRateApplies(*batch.quotas(), writes));
  }
  batch.AddCost(work.cost());
  if (!status.ok()) {
    COVER("kv.txn_refused_whole");
    return status;
  }

  ReplyBudget budget(wants_reply);
  TxnResponse response;
  PathReader taken = plan.path.begin();
  Execute(batch, request, taken, budget, response);
  batch.AddCost((kReadRowsMax - budget.rows) * Batch::kRowCost);
  response.mutable_header()->set_revision(batch.read_revision());
  return ReplyWithinBudget(budget, response);
}

absl::Status AnswerTxn(const View& view, const TxnRequest& request, uint64_t bytes_max,
                       TxnResponse& response) {
  const ReadSource source(view);
  // Reads normally have no work limits. Nested transactions can hold thousands of comparisons,
  // though, so they get the same limits as a write.
  const bool nested = std::ranges::any_of(request.success(), &RequestOp::has_request_txn) ||
                      std::ranges::any_of(request.failure(), &RequestOp::has_request_txn);
  CommandWork work(nested ? std::optional(WorkLimits()) : std::nullopt);
  TxnPlan plan;
  RETURN_IF_ERROR(EvaluateCompares(source, request, work, plan));
  RETURN_IF_ERROR(Check(source, view.applied_state(), plan, work));
  response.mutable_header()->set_revision(view.revision());
  PathReader taken = plan.path.begin();
  return AnswerBranch(view, request, taken, bytes_max, response);
}

}  // namespace kv
