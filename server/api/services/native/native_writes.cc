#include "server/api/services/native/native_writes.h"

#include <algorithm>
#include <set>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/entry.h"
#include "base/log_limit.h"
#include "base/status.h"
#include "base/text.h"
#include "proto/error_details.h"
#include "server/api/services/common/responses.h"
#include "server/kv/sessions.h"
#include "server/kv/ttl_leases.h"
#include "server/kv/write_result.h"

namespace kv::api {

namespace v1 = kvd::v1;

struct NativeWrites::Write {
  // Adds a comparison for equality. The failure branch reads the key, to find out which comparison
  // failed. That leaks nothing, because the comparison needs read permission too.
  etcdserverpb::Compare& AddCompare(const std::string& key,
                                    etcdserverpb::Compare::CompareTarget target) {
    etcdserverpb::RangeRequest& read = *txn.add_failure()->mutable_request_range();
    read.set_key(key);
    read.set_keys_only(true);
    etcdserverpb::Compare& compare = *txn.add_compare();
    compare.set_target(target);
    compare.set_key(key);
    return compare;
  }
  void AddCondition(const std::string& key, Revision mod_revision) {
    AddCompare(key, etcdserverpb::Compare::MOD).set_mod_revision(mod_revision);
  }

  // Moves a PutWithTtlRequest or a BatchRequest::Put into the transaction.
  template <typename ExpiringPut>
  absl::Status AddExpiringPut(ExpiringPut& from) {
    if (from.expiry_case() == ExpiringPut::kTtlSeconds &&
        (from.ttl_seconds() < 1 || from.ttl_seconds() > kKeyTtlMax)) {
      return InvalidArgument("ttl_seconds must be from 1 to {}", kKeyTtlMax);
    }
    if (from.ttl_seconds() != 0) ttls.emplace_back(txn.success_size(), from.ttl_seconds());
    etcdserverpb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(std::move(*from.mutable_key()));
    put.set_value(std::move(*from.mutable_value()));
    put.set_ignore_lease(from.keep_ttl());
    if constexpr (requires { from.lease_id(); }) put.set_lease(from.lease_id());
    return absl::OkStatus();
  }

  absl::Status AddBatch(v1::BatchRequest& batch) {
    if (batch.writes().empty()) return InvalidArgument("a batch needs at least one write");
    for (const v1::BatchRequest::Condition& condition : batch.conditions()) {
      AddCondition(condition.key(), condition.mod_revision());
    }
    std::set<std::string> keys;
    for (v1::BatchRequest::Write& write : *batch.mutable_writes()) {
      if (!write.has_put() && !write.has_delete_()) {
        return InvalidArgument("each write of a batch must be a put or a delete");
      }
      const std::string& key = write.has_put() ? write.put().key() : write.delete_().key();
      if (!keys.insert(key).second) {
        return InvalidArgument("the batch writes key {} more than once", QuoteForLog(key));
      }
      if (write.has_put()) {
        RETURN_IF_ERROR(AddExpiringPut(*write.mutable_put()));
      } else {
        txn.add_success()->mutable_request_delete_range()->set_key(key);
      }
    }
    return absl::OkStatus();
  }

  bool HasLeases() const {
    return std::ranges::any_of(txn.success(),
                               [](const auto& op) { return op.request_put().lease() != 0; });
  }

  // Puts `ttls` into the command. If no put has a lease, they go into the `lease` fields, which
  // also works before cluster version 5.
  void EncodeTtls() {
    if (ttls.empty()) return;
    mode.ttl_puts = !HasLeases();
    std::vector<uint32_t> all(static_cast<size_t>(txn.success_size()));
    for (const auto& [position, ttl] : ttls) {
      all[static_cast<size_t>(position)] = static_cast<uint32_t>(ttl);
      if (mode.ttl_puts) txn.mutable_success(position)->mutable_request_put()->set_lease(ttl);
    }
    if (!mode.ttl_puts) mode.fields = EncodeTtlList(all);
  }

  etcdserverpb::TxnRequest txn;
  std::vector<std::pair<int, int64_t>>
      ttls;                         // The positions of the puts with a TTL, and their TTLs.
  const v1::WriteId* id = nullptr;  // Points into the request. Null if it has none.
  bool increments = false;
  WriteMode mode;
};

namespace {

absl::Status LockLostError() {
  return WithReason(ErrorDetails::REASON_LOCK_LOST,
                    FailedPrecondition("the lock is no longer held; nothing was changed"));
}

// Returns the error for a result with a failed comparison.
absl::Status FailedCompareError(const Compares& compares, const WriteResult& result,
                                bool is_final) {
  const int position = std::clamp(result.failed_compare(), 0, compares.size() - 1);
  const etcdserverpb::Compare& compare = compares[position];
  absl::Status error = LockLostError();
  ErrorDetails details = DetailsOf(error);
  if (compare.target() == etcdserverpb::Compare::MOD) {
    const Revision actual = result.mod_revision();
    std::string why = fmt::format("has mod_revision {}, not {}", actual, compare.mod_revision());
    if (compare.mod_revision() == 0)
      why = fmt::format("already exists, with mod_revision {}", actual);
    if (actual == 0) why = "does not exist";
    error = FailedPrecondition("key {} {}; nothing was changed", QuoteForLog(compare.key()), why);
    const bool has_fence = compares[0].target() == etcdserverpb::Compare::CREATE;
    details.set_reason(ErrorDetails::REASON_CONDITION_FAILED);
    details.set_condition(position - (has_fence ? 1 : 0));
    details.set_mod_revision(actual);
  }
  if (is_final) details.set_is_final(true);
  return WithDetails(error, details);
}

}  // namespace

void NativeWrites::AddTo(RpcService& rpcs) {
  rpcs.AddUnary("KV/Put", this, &NativeWrites::Put);
  rpcs.AddUnary("KV/PutWithTtl", this, &NativeWrites::PutWithTtl);
  rpcs.AddUnary("KV/Delete", this, &NativeWrites::Delete);
  rpcs.AddUnary("KV/DeletePrefix", this, &NativeWrites::DeletePrefix);
  rpcs.AddUnary("KV/Batch", this, &NativeWrites::WriteBatch);
  rpcs.AddUnary("KV/Increment", this, &NativeWrites::Increment);
}

template <typename Request>
absl::StatusOr<NativeWrites::Write> NativeWrites::Begin(const Request& request) const {
  RETURN_IF_ERROR(native_.CheckServes());
  Write write;
  if (request.has_write_id()) {
    // After a restore, this error comes first, because the others would suggest a known outcome.
    RETURN_IF_ERROR(native_.IdentityOf(request.write_id(), 0).status());
    write.id = &request.write_id();
  }
  if constexpr (requires { request.cluster_id(); }) {
    RETURN_IF_ERROR(
        native_.CheckCluster(request.cluster_id(), absl::StatusCode::kFailedPrecondition));
  }
  if (!request.has_fence()) return write;
  const v1::Fence& fence = request.fence();
  if (fence.key().empty() || fence.token() <= 0 || fence.cluster_id() == 0) {
    return InvalidArgument("the fence is incomplete; pass the one that Lock returned");
  }
  if (!native_.CheckCluster(fence.cluster_id(), absl::StatusCode::kFailedPrecondition).ok()) {
    return LockLostError();
  }
  write.AddCompare(fence.key(), etcdserverpb::Compare::CREATE).set_create_revision(fence.token());
  return write;
}

template <typename Response>
Response NativeWrites::ResponseOf(const WriteResult& result) const {
  Response response;
  response.set_revision(result.header().revision());
  response.set_cluster_id(native_.cluster_id());
  if constexpr (requires { response.deleted(); }) {
    response.set_deleted(static_cast<decltype(response.deleted())>(result.number()));
  }
  if constexpr (requires { response.value(); }) response.set_value(result.number());
  return response;
}

template <typename Response>
Done<WriteResult> NativeWrites::Respond(Done<Response> done) const {
  return Mapped<WriteResult>(
      std::move(done), [this](const WriteResult& result) { return ResponseOf<Response>(result); });
}

template <typename Request, typename Response>
void NativeWrites::Submit(const Call& call, const Write& write, Received<Request> request,
                          Done<WriteResult> done) {
  WriteMode mode = write.mode;
  if (write.id != nullptr) {
    // Requests of different types can have the same bytes, and so can a lease and a TTL.
    const auto type = static_cast<uint32_t>(2 * Request::descriptor()->index() + mode.ttl_puts);
    const absl::StatusOr<WriteIdentity> identity =
        native_.IdentityOf(*write.id, Crc32c(request.bytes, Crc32c(mode.fields, type)));
    if (!identity.ok()) return std::move(done)(identity.status());
    mode.fields += EncodeIdentity(*identity);
    mode.needs_log = true;
    done = native_.OrEarlierResult(call, *identity, std::move(done));
  }
  if constexpr (std::is_same_v<Request, etcdserverpb::TxnRequest>) {
    if (write.id == nullptr && !write.increments) {
      auto summarize = [compares = request.message.compare()](const Response& response) {
        return ResultOfTxn(compares, response);
      };
      return kv_.Write(call, std::move(request), std::move(mode),
                       Converted<Response>(std::move(done), std::move(summarize)));
    }
  }
  const auto decode = [](const Encoded<Response>& reply) -> absl::StatusOr<WriteResult> {
    WriteResult result;
    RETURN_IF_ERROR(Decode(reply.bytes, &result));
    return result;
  };
  kv_.Write(call, std::move(request), std::move(mode),
            Mapped<Encoded<Response>>(std::move(done), decode));
}

void NativeWrites::Commit(const Call& call, Write write, Done<WriteResult> done) {
  using namespace etcdserverpb;  // NOLINT(google-build-using-namespace)
  const bool is_plain = write.txn.compare().empty() && write.txn.success_size() == 1 &&
                        write.ttls.empty() && !write.increments;
  RequestOp& first = *write.txn.mutable_success(0);
  if (is_plain && first.has_request_put()) {
    return Submit<PutRequest, PutResponse>(
        call, write, Receive(std::move(*first.mutable_request_put())), std::move(done));
  }
  if (is_plain) {
    return Submit<DeleteRangeRequest, DeleteRangeResponse>(
        call, write, Receive(std::move(*first.mutable_request_delete_range())), std::move(done));
  }
  write.EncodeTtls();
  auto check = [compares = write.txn.compare(),
                is_final = write.id != nullptr](WriteResult result) -> absl::StatusOr<WriteResult> {
    if (!result.has_failed_compare() || compares.empty()) return result;
    return FailedCompareError(compares, result, is_final);
  };
  Submit<TxnRequest, TxnResponse>(call, write, Receive(std::move(write.txn)),
                                  Mapped<WriteResult>(std::move(done), std::move(check)));
}

void NativeWrites::Put(const Call& call, Received<v1::PutRequest> request,
                       Done<v1::PutResponse> done) {
  v1::PutRequest& message = request.message;
  absl::StatusOr<Write> write = Begin(message);
  if (!write.ok()) return std::move(done)(write.status());
  if (message.has_if_mod_revision()) write->AddCondition(message.key(), message.if_mod_revision());
  etcdserverpb::PutRequest put;
  put.set_key(std::move(*message.mutable_key()));
  put.set_value(std::move(*message.mutable_value()));
  put.set_lease(message.lease_id());
  if (!write->txn.compare().empty()) {
    *write->txn.add_success()->mutable_request_put() = std::move(put);
    return Commit(call, *std::move(write), Respond(std::move(done)));
  }
  // Serializing into the request's buffer saves an allocation.
  KV_CHECK(put.SerializeToString(&request.bytes));
  Submit<etcdserverpb::PutRequest, etcdserverpb::PutResponse>(
      call, *write, {.message = std::move(put), .bytes = std::move(request.bytes)},
      Respond(std::move(done)));
}

void NativeWrites::PutWithTtl(const Call& call, v1::PutWithTtlRequest request,
                              Done<v1::PutResponse> done) {
  if (request.expiry_case() != v1::PutWithTtlRequest::kTtlSeconds && !request.keep_ttl()) {
    return std::move(done)(
        InvalidArgument("set ttl_seconds or keep_ttl, or use Put for a key that doesn't expire"));
  }
  absl::StatusOr<Write> write = Begin(request);
  if (!write.ok()) return std::move(done)(write.status());
  if (request.has_if_mod_revision()) write->AddCondition(request.key(), request.if_mod_revision());
  absl::Status status = write->AddExpiringPut(request);
  if (!status.ok()) return std::move(done)(std::move(status));
  Commit(call, *std::move(write), Respond(std::move(done)));
}

void NativeWrites::Delete(const Call& call, v1::DeleteRequest request,
                          Done<v1::DeleteResponse> done) {
  absl::StatusOr<Write> write = Begin(request);
  if (!write.ok()) return std::move(done)(write.status());
  if (request.has_if_mod_revision()) write->AddCondition(request.key(), request.if_mod_revision());
  write->txn.add_success()->mutable_request_delete_range()->set_key(request.key());
  Commit(call, *std::move(write), Respond(std::move(done)));
}

void NativeWrites::DeletePrefix(const Call& call, v1::DeletePrefixRequest request,
                                Done<v1::DeletePrefixResponse> done) {
  if (request.prefix().empty()) {
    return std::move(done)(
        InvalidArgument("the prefix must not be empty, because that would delete all keys"));
  }
  absl::StatusOr<Write> write = Begin(request);
  if (!write.ok()) return std::move(done)(write.status());
  etcdserverpb::DeleteRangeRequest& deletion =
      *write->txn.add_success()->mutable_request_delete_range();
  deletion.set_key(request.prefix());
  deletion.set_range_end(EndOfPrefix(request.prefix()));
  Commit(call, *std::move(write), Respond(std::move(done)));
}

Task<v1::BatchResponse> NativeWrites::WriteBatch(const Call& call, v1::BatchRequest request) {
  CO_ASSIGN_OR_RETURN(Write write, Begin(request));
  CO_RETURN_IF_ERROR(write.AddBatch(request));
  // The state machine would refuse it too, but a leader that runs 0.4.0 calls it malformed.
  if (!write.ttls.empty() && write.HasLeases()) {
    CO_RETURN_IF_ERROR(co_await native_.CheckServesVersion5(call));
  }
  CO_ASSIGN_OR_RETURN(const WriteResult result,
                      co_await Await<absl::StatusOr<WriteResult>>(
                          [&](auto done) { Commit(call, std::move(write), std::move(done)); }));
  co_return ResponseOf<v1::BatchResponse>(result);
}

Task<v1::IncrementResponse> NativeWrites::Increment(const Call& call,
                                                    v1::IncrementRequest request) {
  CO_RETURN_IF_ERROR(co_await native_.CheckServesVersion5(call));
  CO_ASSIGN_OR_RETURN(Write write, Begin(request));
  etcdserverpb::PutRequest& put = *write.txn.add_success()->mutable_request_put();
  put.set_key(std::move(*request.mutable_key()));
  put.set_value(std::to_string(request.has_delta() ? request.delta() : 1));
  put.set_prev_kv(true);  // This makes the put need read permission.
  write.increments = true;
  write.mode.needs_log = true;
  write.mode.fields = EncodeIncrement();
  CO_ASSIGN_OR_RETURN(const WriteResult result,
                      co_await Await<absl::StatusOr<WriteResult>>(
                          [&](auto done) { Commit(call, std::move(write), std::move(done)); }));
  co_return ResponseOf<v1::IncrementResponse>(result);
}

}  // namespace kv::api
