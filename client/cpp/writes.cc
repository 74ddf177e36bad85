// kvd::Client's writes of a single key. Each is a kvd.v1 request with an identity. If the cluster
// has no session to give, it is sent as the equivalent request of etcd's API, at most once.
#include <kvd/client.h>

#include <chrono>
#include <utility>

#include "base/status.h"
#include "client/cpp/backend.h"
#include "client/cpp/native_methods.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

namespace v1 = kvd::v1;

// How soon a client notices that its cluster has been upgraded, or has room for a session again.
constexpr auto kSessionRecheckInterval = std::chrono::seconds(1);

bool IsUnsupported(const absl::Status& error) {
  return kvd::KindOf(error) == kvd::ErrorKind::kUnsupported;
}

// What kvd::Client returns for each write.
int64_t ResultOf(const v1::PutResponse& response) { return response.revision(); }
int64_t ResultOf(const v1::DeleteResponse& response) { return response.deleted() ? 1 : 0; }
int64_t ResultOf(const v1::IncrementResponse& response) { return response.value(); }

// Sends a kvd.v1 request, and returns its result or error as kvd::Client documents it. `feature`
// is what a server that doesn't support the request lacks.
template <typename Request, typename Response>
absl::StatusOr<int64_t> CallNative(const Backend& backend, const Method<Request, Response>& method,
                                   const Request& request, CallOptions call,
                                   std::string_view feature) {
  // A read gets less if there are many endpoints, but a write may have to wait for a slow disk.
  call.attempt_timeout = kFirstAttemptTimeout;
  const absl::StatusOr<Response> response = backend.Call(method, request, call);
  if (response.ok()) return ResultOf(*response);
  const absl::Status& error = response.status();
  if (IsUnsupported(error)) {
    return WithTagsOf(error, Unimplemented("{} is not supported here; it needs the client port of "
                                           "kvd 0.5 or later on all members",
                                           feature));
  }
  if (ReasonOf(error) == ErrorDetails::REASON_CREDENTIALS_MISSING) {
    return WithTagsOf(error, api::ToStatus(api::Error::kUserEmpty));
  }
  return error;
}

// Sends a write with an identity. If it can't get one, returns the result of `without_identity`,
// which gets the remaining time.
template <typename Request, typename Response, typename Fallback>
absl::StatusOr<int64_t> WriteOrFallBack(const Backend& backend,
                                        const Method<Request, Response>& method,
                                        const Request& request, const Fallback& without_identity) {
  const auto began = std::chrono::steady_clock::now();
  CallOptions call = backend.call;
  if (began >= backend.ask_for_session_at->load()) {
    absl::StatusOr<int64_t> response = CallNative(backend, method, request, call, "this write");
    if (!IsSessionRefused(response.status())) return response;
    const auto now = std::chrono::steady_clock::now();
    if (IsUnsupported(response.status()) || absl::IsResourceExhausted(response.status())) {
      *backend.ask_for_session_at = now + kSessionRecheckInterval;
    }
    call.timeout -= absl::FromChrono(now - began);
  }
  return without_identity(call);
}

// Fills in the fields that PutRequest and PutWithTtlRequest share.
template <typename Request>
Request NativePutRequest(const std::string& key, const std::string& value,
                         const kvd::PutOptions& options) {
  Request request;
  request.set_key(key);
  request.set_value(value);
  if (options.if_mod_revision) request.set_if_mod_revision(*options.if_mod_revision);
  if (options.fence) {
    request.mutable_fence()->set_key(options.fence->key);
    request.mutable_fence()->set_token(options.fence->token);
    request.mutable_fence()->set_cluster_id(options.fence->cluster_id);
  }
  return request;
}

// Returns the error of a conditional put whose transaction has failed. `lock` is the result of
// reading the fence's key, if it has one.
absl::Status WhyNotPut(const v1::PutRequest& put, const pb::RangeResponse& lock) {
  if (put.has_fence() &&
      (lock.kvs().empty() || lock.kvs(0).create_revision() != put.fence().token())) {
    return WithReason(ErrorDetails::REASON_LOCK_LOST,
                      FailedPrecondition("the lock is no longer held; nothing was changed"));
  }
  return WithReason(ErrorDetails::REASON_CONDITION_FAILED,
                    FailedPrecondition("the key's mod_revision is not {}; nothing was changed",
                                       put.if_mod_revision()));
}

absl::StatusOr<kvd::Revision> PutThroughEtcdApi(const Backend& backend, v1::PutRequest& put,
                                                const CallOptions& call) {
  pb::PutRequest plain;
  plain.set_key(put.key());
  plain.set_value(std::move(*put.mutable_value()));
  plain.set_lease(put.lease_id());
  kvd::Txn guards;
  if (put.has_if_mod_revision()) {
    guards.when.push_back(kvd::Compare::ModRevision(put.key(), put.if_mod_revision()));
  }
  if (put.has_fence()) {
    guards.when.push_back({.key = put.fence().key(),
                           .field = kvd::Compare::kCreateRevision,
                           .number = put.fence().token()});
    guards.otherwise = {kvd::Op::Get({put.fence().key()})};
  }
  if (guards.when.empty()) {
    ASSIGN_OR_RETURN(const auto response, backend.Call(kPut, plain, call));
    return response.header().revision();
  }
  pb::TxnRequest txn = ToProto(guards);
  *txn.add_success()->mutable_request_put() = std::move(plain);
  ASSIGN_OR_RETURN(const auto response, backend.Call(kTxn, txn, call));
  if (response.succeeded()) return response.header().revision();
  return WhyNotPut(put, response.responses().empty() ? pb::RangeResponse()
                                                     : response.responses(0).response_range());
}

absl::StatusOr<kvd::Revision> PutWithoutTtl(const Backend& backend, const std::string& key,
                                            const std::string& value,
                                            const kvd::PutOptions& options) {
  auto request = NativePutRequest<v1::PutRequest>(key, value, options);
  request.set_lease_id(options.lease);
  return WriteOrFallBack(backend, kIdentifiedPut, request, [&](const CallOptions& call) {
    return PutThroughEtcdApi(backend, request, call);
  });
}

absl::StatusOr<kvd::Revision> PutWithTtl(const Backend& backend, const std::string& key,
                                         const std::string& value, const kvd::PutOptions& options) {
  if (options.lease != 0) return InvalidArgument("a put can have a TTL or a lease, but not both");
  auto request = NativePutRequest<v1::PutWithTtlRequest>(key, value, options);
  request.set_ttl_seconds(absl::ToInt64Seconds(absl::Ceil(options.ttl, absl::Seconds(1))));
  // kvd 0.4.0 has TTLs, but it would ignore a fence, and it gives no reason for a failed condition.
  if (options.fence || options.if_mod_revision) {
    return CallNative(backend, kIdentifiedPutWithTtl, request, backend.call,
                      "a TTL with a condition or a fence");
  }
  return WriteOrFallBack(backend, kIdentifiedPutWithTtl, request, [&](const CallOptions& call) {
    return CallNative(backend, kPutWithTtl, request, call, "a TTL");
  });
}

}  // namespace
}  // namespace kv::client

namespace kvd {

absl::StatusOr<Revision> Client::Put(const std::string& key, const std::string& value,
                                     int64_t lease) const {
  return Put(key, value, PutOptions{.lease = lease});
}

absl::StatusOr<Revision> Client::Put(const std::string& key, const std::string& value,
                                     const PutOptions& options) const {
  // In etcd's API, a token of 0 would match a lock that nobody holds.
  if (options.fence && options.fence->token <= 0) {
    return absl::InvalidArgumentError("the fence is incomplete; pass the one from Lock::fence");
  }
  return options.ttl == absl::InfiniteDuration()
             ? kv::client::PutWithoutTtl(*backend_, key, value, options)
             : kv::client::PutWithTtl(*backend_, key, value, options);
}

absl::StatusOr<bool> Client::CompareAndSwap(const std::string& key, Revision expected,
                                            const std::string& value) const {
  absl::Status status = Put(key, value, {.if_mod_revision = expected}).status();
  if (status.ok() || KindOf(status) == ErrorKind::kConditionFailed) return status.ok();
  return status;
}

absl::StatusOr<int64_t> Client::Increment(const std::string& key, int64_t delta) const {
  v1::IncrementRequest request;
  request.set_key(key);
  request.set_delta(delta);
  return kv::client::CallNative(*backend_, kv::client::kIncrement, request, backend_->call,
                                "Increment");
}

absl::StatusOr<int64_t> Client::Delete(const KeyRange& range) const {
  const auto delete_range = [&](const kv::client::CallOptions& call) -> absl::StatusOr<int64_t> {
    const auto request = kv::client::RequestFor<etcdserverpb::DeleteRangeRequest>(range);
    ASSIGN_OR_RETURN(const auto response, backend_->Call(kv::client::kDeleteRange, request, call));
    return response.deleted();
  };
  if (!range.end.empty()) return delete_range(backend_->call);
  v1::DeleteRequest request;
  request.set_key(range.begin);
  return kv::client::WriteOrFallBack(*backend_, kv::client::kIdentifiedDelete, request,
                                     delete_range);
}

}  // namespace kvd
