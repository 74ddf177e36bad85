#include "tests/sim/native.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <memory>

#include "absl/strings/match.h"
#include "base/check.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "tests/sim/backup_checker.h"

namespace kv::sim {
namespace {

template <typename Put>
void FillNativePut(const Request& part, Put& put) {
  put.set_key(part.key);
  put.set_value(part.value);
  if (part.ttl > 0) put.set_ttl_seconds(part.ttl);
  if (part.keeps_lease) put.set_keep_ttl(true);
}

template <typename Write>
std::string WithCondition(const Request& request, Write write) {
  write.set_key(request.then.front().key);
  if (!request.conditions.empty()) write.set_if_mod_revision(request.conditions.front().number);
  return write.SerializeAsString();
}

template <typename Read>
std::string WithReadOptions(const Request& range, Read read) {
  read.set_revision(range.revision);
  read.set_allow_stale(range.serializable);
  return read.SerializeAsString();
}

std::string EncodeNativeBatch(const Request& request) {
  kvd::v1::BatchRequest batch;
  for (const Condition& condition : request.conditions) {
    kvd::v1::BatchRequest::Condition& added = *batch.add_conditions();
    added.set_key(condition.key);
    added.set_mod_revision(condition.number);
  }
  for (const Request& part : request.then) {
    if (part.kind == Kind::kPut) {
      FillNativePut(part, *batch.add_writes()->mutable_put());
    } else {
      batch.add_writes()->mutable_delete_()->set_key(part.key);
    }
  }
  return batch.SerializeAsString();
}

std::string EncodeNativeScan(const Request& request) {
  kvd::v1::ScanRequest scan;
  if (!request.remaining.empty()) {
    *scan.mutable_span() = Parsed<kvd::v1::Span>(request.remaining);
  } else if (request.end == PrefixEnd(request.key)) {
    scan.set_prefix(request.key);
  } else {
    scan.mutable_span()->set_first(request.key);
    scan.mutable_span()->set_end(request.end);
  }
  scan.set_limit(request.limit);
  return WithReadOptions(request, scan);
}

template <typename Response>
Answer AnswerWithPairs(const Response& response) {
  Answer answer{.revision = response.revision()};
  for (const kvd::v1::Pair& pair : response.pairs()) answer.rows.push_back(RowOf(pair));
  return answer;
}

Answer DecodeNativeScan(const std::string& bytes, Operation& operation) {
  const auto response = Parsed<kvd::v1::ScanResponse>(bytes);
  if (!response.has_more()) FailRun("a scan does not say whether it is complete");
  Answer answer = AnswerWithPairs(response);
  answer.more = response.more();
  if (answer.more) operation.remaining = response.remaining().SerializeAsString();
  if (operation.request.revision != 0) answer.revision = 0;  // It only repeats the request.
  return answer;
}

Answer DecodeNativeResponse(const std::string& bytes, Operation& operation) {
  switch (operation.request.method) {
    case NativeMethod::kPut:
    case NativeMethod::kPutWithTtl:
      return {.revision = Parsed<kvd::v1::PutResponse>(bytes).revision(), .succeeded = true};
    case NativeMethod::kDelete: {
      const auto response = Parsed<kvd::v1::DeleteResponse>(bytes);
      return {
          .revision = response.revision(), .count = response.deleted() ? 1 : 0, .succeeded = true};
    }
    case NativeMethod::kDeletePrefix: {
      const auto response = Parsed<kvd::v1::DeletePrefixResponse>(bytes);
      return {.revision = response.revision(), .count = response.deleted(), .succeeded = true};
    }
    case NativeMethod::kBatch:
      return {.revision = Parsed<kvd::v1::BatchResponse>(bytes).revision(), .succeeded = true};
    case NativeMethod::kIncrement: {
      const auto response = Parsed<kvd::v1::IncrementResponse>(bytes);
      return {.revision = response.revision(), .count = response.value(), .succeeded = true};
    }
    case NativeMethod::kGet: {
      const auto response = Parsed<kvd::v1::GetResponse>(bytes);
      return {.revision = response.revision(), .rows = {RowOf(response.pair())}};
    }
    case NativeMethod::kBatchGet:
      return AnswerWithPairs(Parsed<kvd::v1::BatchGetResponse>(bytes));
    case NativeMethod::kGetTtl: {
      const auto response = Parsed<kvd::v1::GetTtlResponse>(bytes);
      if (response.ttl_seconds() < 0) FailRun("a key has a negative TTL");
      return {.count = 1, .expires = response.has_ttl_seconds()};
    }
    case NativeMethod::kScan:
    case NativeMethod::kNone:
      break;
  }
  return DecodeNativeScan(bytes, operation);
}

// Whether the error turns the request away, and says nothing about the keys.
bool IsTurnedAway(ErrorDetails::Reason reason) {
  constexpr ErrorDetails::Reason kReasons[] = {ErrorDetails::REASON_NO_LEADER,
                                               ErrorDetails::REASON_LEADER_CHANGED,
                                               ErrorDetails::REASON_STOPPING,
                                               ErrorDetails::REASON_NOT_READY,
                                               ErrorDetails::REASON_NO_MEMBER,
                                               ErrorDetails::REASON_LEARNER,
                                               ErrorDetails::REASON_TIMED_OUT,
                                               ErrorDetails::REASON_CANCELED,
                                               ErrorDetails::REASON_OVERLOADED,
                                               ErrorDetails::REASON_STORE_FULL,
                                               ErrorDetails::REASON_QUOTA_EXCEEDED,
                                               ErrorDetails::REASON_RATE_LIMITED,
                                               ErrorDetails::REASON_TOO_MUCH_WORK,
                                               ErrorDetails::REASON_MEMBER_CORRUPT,
                                               ErrorDetails::REASON_DISK_ERROR,
                                               ErrorDetails::REASON_CLUSTER_CORRUPT,
                                               ErrorDetails::REASON_CLUSTER_VERSION_TOO_LOW,
                                               ErrorDetails::REASON_INTERNAL};
  return std::ranges::count(kReasons, reason) > 0;
}

std::vector<std::string> KeysWithTtl(const KvStore& store, Revision revision) {
  std::vector<std::string> keys;
  for (const Row& row : RowsIn(store, revision)) {
    if (row.lease == kTtlLease) keys.push_back(row.key);
  }
  return keys;
}

}  // namespace

Row RowOf(const kvd::v1::Pair& pair) {
  return {.key = pair.key(),
          .value = pair.value(),
          .create = pair.create_revision(),
          .mod = pair.mod_revision(),
          .version = pair.version(),
          .lease = pair.expires() ? kTtlLease : 0};
}

std::string PrefixEnd(std::string prefix) {
  ++prefix.back();
  return prefix;
}

std::pair<std::string_view, std::string> EncodeNative(const Request& request) {
  switch (request.method) {
    case NativeMethod::kPut: {
      kvd::v1::PutRequest put;
      put.set_value(request.then.front().value);
      return {"/kvd.v1.KV/Put", WithCondition(request, put)};
    }
    case NativeMethod::kPutWithTtl: {
      kvd::v1::PutWithTtlRequest put;
      FillNativePut(request.then.front(), put);
      return {"/kvd.v1.KV/PutWithTtl", WithCondition(request, put)};
    }
    case NativeMethod::kDelete:
      return {"/kvd.v1.KV/Delete", WithCondition(request, kvd::v1::DeleteRequest())};
    case NativeMethod::kDeletePrefix: {
      kvd::v1::DeletePrefixRequest deletion;
      deletion.set_prefix(request.then.front().key);
      return {"/kvd.v1.KV/DeletePrefix", deletion.SerializeAsString()};
    }
    case NativeMethod::kBatch:
      return {"/kvd.v1.KV/Batch", EncodeNativeBatch(request)};
    case NativeMethod::kIncrement: {
      kvd::v1::IncrementRequest increment;
      increment.set_key(request.then.front().key);
      increment.set_delta(request.then.front().delta.value());
      return {"/kvd.v1.KV/Increment", increment.SerializeAsString()};
    }
    case NativeMethod::kGet: {
      kvd::v1::GetRequest get;
      get.set_key(request.key);
      return {"/kvd.v1.KV/Get", WithReadOptions(request, get)};
    }
    case NativeMethod::kBatchGet: {
      kvd::v1::BatchGetRequest get;
      for (const Request& part : request.then) get.add_keys(part.key);
      return {"/kvd.v1.KV/BatchGet", WithReadOptions(request, get)};
    }
    case NativeMethod::kGetTtl: {
      kvd::v1::GetTtlRequest get;
      get.set_key(request.key);
      return {"/kvd.v1.KV/GetTtl", get.SerializeAsString()};
    }
    case NativeMethod::kScan:
    case NativeMethod::kNone:
      break;
  }
  return {"/kvd.v1.KV/Scan", EncodeNativeScan(request)};
}

void DecodeNative(const absl::Status& status, const std::string& response, Operation& operation) {
  const Request& request = operation.request;
  if (absl::StrContains(status.message(), "etcdserver:")) {
    FailRun(fmt::format("the native API returned an error of etcd: {}", kv::Describe(status)));
  }
  const bool reads_one_key =
      request.method == NativeMethod::kGet || request.method == NativeMethod::kGetTtl;
  const ErrorDetails details = DetailsOf(status);
  const ErrorDetails::Reason reason = details.reason();
  operation.outcome = Outcome::kAnswered;
  if (status.ok()) {
    operation.answer = DecodeNativeResponse(response, operation);
  } else if (status == ConnectionBroke() || !IsNotApplied(details)) {
    operation.outcome = Outcome::kUnknown;
  } else if (reason == ErrorDetails::REASON_CONDITION_FAILED ||
             (reads_one_key && reason == ErrorDetails::REASON_KEY_NOT_FOUND)) {
    operation.answer = {};
  } else if (reason == ErrorDetails::REASON_KEY_NOT_FOUND) {
    operation.answer = {.refusal = Refusal::kKeyNotFound};
  } else if (reason == ErrorDetails::REASON_NOT_A_NUMBER) {
    operation.answer = {.refusal = Refusal::kNotANumber};
  } else if (details.is_final() && reason == ErrorDetails::REASON_STORE_FULL) {
    operation.answer = {.refusal = Refusal::kNoSpace};
  } else if (details.is_final() && reason == ErrorDetails::REASON_CLUSTER_CORRUPT) {
    operation.answer = {.refusal = Refusal::kCorrupt};
  } else if (absl::IsOutOfRange(status) && request.revision != 0) {
    const bool compacted = reason == ErrorDetails::REASON_COMPACTED;
    operation.answer.refusal = compacted ? Refusal::kCompacted : Refusal::kFuture;
  } else if (IsTurnedAway(reason) ||
             (request.method == NativeMethod::kScan && absl::IsOutOfRange(status))) {
    // A compaction can overtake a scan of the latest revision.
    operation.outcome = Outcome::kRefused;
  } else {
    FailRun(fmt::format("a valid native request was refused: {}", kv::Describe(status)));
  }
}

void AddExpiredKeys(Cluster& cluster, std::vector<CommittedCommand>& committed) {
  ScratchDisk scratch;
  const std::unique_ptr<KvStateMachine> machine = scratch.NewMachine(cluster);
  const KvStore& store = machine->store();
  Index applied = machine->applied().index;
  const auto apply_through = [&](Index last) {
    while (applied < last) {
      machine->Apply(std::array{Committed{.entry = cluster.invariants().Committed(++applied)}});
    }
  };
  for (CommittedCommand& command : committed) {
    if (command.expired.empty()) continue;
    apply_through(command.index - 1);
    const Revision first = store.applied_state().revision + 1;
    std::vector<std::string> before = KeysWithTtl(store, first - 1);
    apply_through(command.index);
    for (Revision revision = first; revision <= store.applied_state().revision; ++revision) {
      std::vector<std::string> after = KeysWithTtl(store, revision);
      for (const std::string& key : before) {
        if (!std::ranges::binary_search(after, key)) command.expired_keys[revision].push_back(key);
      }
      before = std::move(after);
    }
  }
}

}  // namespace kv::sim
