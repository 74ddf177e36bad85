#include "server/api/services/common/in_process_client.h"

#include <utility>

#include "base/status.h"
#include "base/status_tag.h"
#include "proto/error_details.h"
#include "server/api/services/common/responses.h"
#include "server/net/http/grpc_wire.h"
#include "storage/disk/disk_error.h"

namespace kv::api {
namespace {

constexpr StatusTag kOriginalCodeTag{"kvd/original-code"};
constexpr int64_t kDefaultLeaseTtlSeconds = 60;  // For the leases that EnsureLease grants.

template <typename Response>
absl::StatusOr<Response> Decoded(const absl::StatusOr<Encoded<Response>>& encoded) {
  Response response;
  const absl::Status status = encoded.ok() ? Decode(encoded->bytes, &response) : encoded.status();
  if (!status.ok()) return AsUnknown(status);
  return response;
}

template <typename Request, typename Response>
Task<Response> CallKv(KvService* kv,
                      void (KvService::*method)(const Call&, Request, Done<Encoded<Response>>),
                      const Call& call, Request request) {
  const auto encoded = co_await Await<absl::StatusOr<Encoded<Response>>>(
      [&](auto done) { (kv->*method)(call, std::move(request), std::move(done)); });
  co_return Decoded(encoded);
}

etcdserverpb::RangeRequest FirstByCreation(const std::string& prefix,
                                           etcdserverpb::RangeRequest::SortOrder order) {
  etcdserverpb::RangeRequest request;
  request.set_key(prefix);
  request.set_range_end(EndOfPrefix(prefix));
  request.set_sort_target(etcdserverpb::RangeRequest::CREATE);
  request.set_sort_order(order);
  request.set_limit(1);
  return request;
}

etcdserverpb::Compare& AddEqual(etcdserverpb::TxnRequest& txn, const std::string& key,
                                etcdserverpb::Compare::CompareTarget target) {
  etcdserverpb::Compare& compare = *txn.add_compare();
  compare.set_target(target);
  compare.set_result(etcdserverpb::Compare::EQUAL);
  compare.set_key(key);
  return compare;
}

}  // namespace

Task<etcdserverpb::RangeResponse> InProcessClient::Range(const Call& call,
                                                         etcdserverpb::RangeRequest request) {
  return CallKv(kv_, &KvService::Range, call, std::move(request));
}

Task<etcdserverpb::TxnResponse> InProcessClient::Txn(const Call& call,
                                                     etcdserverpb::TxnRequest request) {
  return CallKv(kv_, &KvService::Txn, call, Receive(std::move(request)));
}

Task<etcdserverpb::DeleteRangeResponse> InProcessClient::Delete(
    const Call& call, etcdserverpb::DeleteRangeRequest request) {
  return CallKv(kv_, &KvService::DeleteRange, call, Receive(std::move(request)));
}

Task<int64_t> InProcessClient::EnsureLease(const Call& call, int64_t lease) {
  if (lease != 0) co_return lease;
  etcdserverpb::LeaseGrantRequest request;
  request.set_ttl(kDefaultLeaseTtlSeconds);
  const auto encoded = co_await lease_->Grant(call, request);
  CO_ASSIGN_OR_RETURN(const etcdserverpb::LeaseGrantResponse granted, Decoded(encoded));
  co_return granted.id();
}

absl::Status AsUnknown(const absl::Status& status) {
  const absl::Status unknown = kOriginalCodeTag.AddTo(
      absl::UnknownError(std::string(TextForClients(status))), std::to_string(status.raw_code()));
  // Drop the tags of a disk error, or the transport would log it and replace its text again.
  return IsDiskError(status) ? WithReason(ErrorDetails::REASON_DISK_ERROR, unknown)
                             : WithTagsOf(status, unknown);
}

absl::Status WithOriginalCode(const absl::Status& error) {
  const std::optional<int> code = ParseNumber<int>(kOriginalCodeTag.SubjectOf(error).value_or(""));
  return code ? WithTagsOf(error, {static_cast<absl::StatusCode>(*code), error.message()}) : error;
}

std::string PrefixOf(const std::string& name) { return name + '/'; }

etcdserverpb::RangeRequest OldestUnder(const std::string& prefix) {
  return FirstByCreation(prefix, etcdserverpb::RangeRequest::ASCEND);
}

etcdserverpb::RangeRequest NewestBefore(const std::string& prefix, Revision revision) {
  etcdserverpb::RangeRequest request = FirstByCreation(prefix, etcdserverpb::RangeRequest::DESCEND);
  request.set_max_create_revision(revision - 1);
  return request;
}

etcdserverpb::TxnRequest IfCreatedAt(const std::string& key, Revision revision) {
  etcdserverpb::TxnRequest txn;
  AddEqual(txn, key, etcdserverpb::Compare::CREATE).set_create_revision(revision);
  return txn;
}

etcdserverpb::TxnRequest IfPutAt(const std::string& key, Revision revision) {
  etcdserverpb::TxnRequest txn;
  AddEqual(txn, key, etcdserverpb::Compare::MOD).set_mod_revision(revision);
  return txn;
}

}  // namespace kv::api
