#include "server/api/services/native/native_leases.h"

#include <optional>
#include <string>
#include <utility>

#include "base/entry.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "server/api/services/common/responses.h"
#include "server/kv/kv_store.h"
#include "server/kv/sessions.h"
#include "server/kv/ttl_leases.h"

namespace kv::api {

namespace v1 = kvd::v1;

namespace {

absl::Status CheckLeaseId(int64_t id) {
  return id != 0 ? absl::OkStatus() : InvalidArgument("lease_id must be a lease from GrantLease");
}

// Undoes what the lock queue does to its errors for etcd's clients.
absl::Status NativeLockError(const absl::Status& error) {
  if (ReasonOf(error) == ErrorDetails::REASON_LEASE_NOT_FOUND)
    return ToStatus(Error::kLeaseNotFound);
  const absl::Status original = WithOriginalCode(error);
  // The client's key may be in the queue.
  return absl::IsUnavailable(original) ? WithOutcome(ErrorDetails::OUTCOME_UNKNOWN, original)
                                       : original;
}

}  // namespace

void NativeLeases::AddTo(RpcService& rpcs) {
  rpcs.AddUnary("KV/GrantLease", this, &NativeLeases::Grant);
  rpcs.AddUnary("KV/RenewLease", this, &NativeLeases::Renew);
  rpcs.AddUnary("KV/RevokeLease", this, &NativeLeases::Revoke);
  rpcs.AddWaiting("KV/Lock", this, &NativeLeases::Lock);
}

Task<v1::GrantLeaseResponse> NativeLeases::Grant(const Call& call, v1::GrantLeaseRequest request) {
  if (request.ttl_seconds() < 1 || request.ttl_seconds() > kKeyTtlMax) {
    co_return InvalidArgument("ttl_seconds must be from 1 to {}", kKeyTtlMax);
  }
  CO_RETURN_IF_ERROR(co_await native_.CheckServesVersion5(call));
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_ttl(request.ttl_seconds());
  WriteIdentity identity;
  std::string fields;
  if (request.has_write_id()) {
    CO_ASSIGN_OR_RETURN(identity,
                        native_.IdentityOf(request.write_id(), Crc32c(grant.SerializeAsString())));
    fields = EncodeIdentity(identity);
  }
  const auto decode = [](const auto& reply) -> absl::StatusOr<WriteResult> {
    WriteResult result;
    RETURN_IF_ERROR(Decode(reply.bytes, &result));
    return result;
  };
  CO_ASSIGN_OR_RETURN(const WriteResult granted,
                      co_await Await<absl::StatusOr<WriteResult>>([&](auto done) {
                        leases_.GrantWith(call, grant, fields)
                            .Start(Mapped<Encoded<etcdserverpb::LeaseGrantResponse>>(
                                native_.OrEarlierResult(call, identity, std::move(done)), decode));
                      }));
  v1::GrantLeaseResponse response;
  response.set_lease_id(granted.number());
  response.set_ttl_seconds(granted.ttl());
  response.set_cluster_id(native_.cluster_id());
  co_return response;
}

Task<v1::RenewLeaseResponse> NativeLeases::Renew(const Call& call, v1::RenewLeaseRequest request) {
  CO_RETURN_IF_ERROR(CheckLeaseId(request.lease_id()));
  CO_RETURN_IF_ERROR(native_.CheckServes());
  CO_ASSIGN_OR_RETURN(const int64_t ttl, co_await leases_.Renew(call, request.lease_id()));
  v1::RenewLeaseResponse response;
  response.set_ttl_seconds(ttl);
  response.set_cluster_id(native_.cluster_id());
  co_return response;
}

Task<v1::RevokeLeaseResponse> NativeLeases::Revoke(const Call& call,
                                                   v1::RevokeLeaseRequest request) {
  CO_RETURN_IF_ERROR(CheckLeaseId(request.lease_id()));
  CO_RETURN_IF_ERROR(native_.CheckServes());
  etcdserverpb::LeaseRevokeRequest revoke;
  revoke.set_id(request.lease_id());
  const auto encoded = co_await leases_.Revoke(call, revoke);
  v1::RevokeLeaseResponse response;
  if (ReasonOf(encoded.status()) == ErrorDetails::REASON_LEASE_NOT_FOUND) {
    CO_RETURN_IF_ERROR(co_await locks_.context.ReadIndex(call));
    response.set_revision(locks_.store.applied_state().revision);
  } else {
    CO_RETURN_IF_ERROR(encoded.status());
    etcdserverpb::LeaseRevokeResponse revoked;
    CO_RETURN_IF_ERROR(Decode(encoded->bytes, &revoked));
    response.set_revision(revoked.header().revision());
  }
  response.set_cluster_id(native_.cluster_id());
  co_return response;
}

Task<> NativeLeases::CheckLock(const Call& call, v1::LockRequest request) {
  if (request.name().empty()) co_return InvalidArgument("the lock's name must not be empty");
  CO_RETURN_IF_ERROR(CheckLeaseId(request.lease_id()));
  co_return co_await native_.CheckServesVersion5(call);
}

void NativeLeases::Lock(const Call& call, v1::LockRequest request,
                        Writer<v1::LockResponse>* writer) {
  QueueRequest queued{.kind = QueueRequest::Kind::kLock,
                      .name = request.name(),
                      .lease = request.lease_id(),
                      .value = {},
                      .waits = !request.no_wait()};
  // Capturing `call` by reference is safe, because it is valid until the writer finishes.
  CheckLock(call, std::move(request))
      .Start([this, &call, writer, queued = std::move(queued)](absl::Status checked) {
        checked.ok() ? Enqueue(call, queued, writer) : writer->Finish(std::move(checked));
      });
}

void NativeLeases::Enqueue(const Call& call, const QueueRequest& request,
                           Writer<v1::LockResponse>* writer) {
  auto respond = [this, &call, request, writer](absl::StatusOr<QueueEntry> entry) {
    if (kQueueKeyLostTag.IsOn(entry.status())) {
      // An abandoned attempt with the same lease takes the key with it. If the key went with its
      // lease instead, the next put fails.
      const std::optional<Lease> lease = locks_.store.mvcc()->FindLease(request.lease);
      if (lease && !lease->ended()) return Enqueue(call, request, writer);
    }
    if (!entry.ok()) return writer->Finish(NativeLockError(entry.status()));
    v1::LockResponse response;
    response.set_cluster_id(native_.cluster_id());
    response.mutable_fence()->set_key(std::move(entry->key));
    response.mutable_fence()->set_token(entry->revision);
    response.mutable_fence()->set_cluster_id(response.cluster_id());
    WriteLast(writer, std::move(response));
  };
  WaitInQueue(
      locks_, call, request, [writer](auto gone) { writer->OnCancel(std::move(gone)); },
      std::move(respond));
}

}  // namespace kv::api
