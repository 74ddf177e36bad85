#include "server/services/common/inner_calls.h"

#include <utility>

#include "base/status.h"
#include "base/status_tag.h"
#include "server/http/grpc_wire.h"
#include "server/services/common/answers.h"
#include "storage/disk/disk_error.h"

namespace kv::api {
namespace {

using etcdserverpb::Compare;
using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::DeleteRangeResponse;
using etcdserverpb::LeaseGrantRequest;
using etcdserverpb::LeaseGrantResponse;
using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

constexpr int64_t kOwnLeaseTtl = 60;  // Seconds, for leases that EnsureLease grants.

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

RangeRequest OneUnder(const std::string& prefix, RangeRequest::SortOrder order) {
  RangeRequest request;
  request.set_key(prefix);
  request.set_range_end(EndOfPrefix(prefix));
  request.set_sort_target(RangeRequest::CREATE);
  request.set_sort_order(order);
  request.set_limit(1);
  return request;
}

Compare& AddEqual(TxnRequest& txn, const std::string& key, Compare::CompareTarget target) {
  Compare& compare = *txn.add_compare();
  compare.set_target(target);
  compare.set_result(Compare::EQUAL);
  compare.set_key(key);
  return compare;
}

}  // namespace

Task<RangeResponse> InnerCalls::Range(const Call& call, RangeRequest request) {
  return CallKv(kv_, &KvService::Range, call, std::move(request));
}

Task<TxnResponse> InnerCalls::Txn(const Call& call, TxnRequest request) {
  return CallKv(kv_, &KvService::Txn, call, Receive(std::move(request)));
}

Task<DeleteRangeResponse> InnerCalls::Delete(const Call& call, DeleteRangeRequest request) {
  return CallKv(kv_, &KvService::DeleteRange, call, Receive(std::move(request)));
}

Task<int64_t> InnerCalls::EnsureLease(const Call& call, int64_t lease) {
  if (lease != 0) co_return lease;
  LeaseGrantRequest request;
  request.set_ttl(kOwnLeaseTtl);
  const auto encoded = co_await lease_->Grant(call, request);
  CO_ASSIGN_OR_RETURN(const LeaseGrantResponse granted, Decoded(encoded));
  co_return granted.id();
}

absl::Status AsUnknown(const absl::Status& status) {
  const absl::Status unknown = absl::UnknownError(std::string(TextForClients(status)));
  return IsDiskError(status) ? unknown : WithTagsOf(status, unknown);  // Rephrase it only once.
}

std::string PrefixOf(const std::string& name) { return name + '/'; }

RangeRequest OldestUnder(const std::string& prefix) {
  return OneUnder(prefix, RangeRequest::ASCEND);
}

RangeRequest NewestBefore(const std::string& prefix, Revision revision) {
  RangeRequest request = OneUnder(prefix, RangeRequest::DESCEND);
  request.set_max_create_revision(revision - 1);
  return request;
}

TxnRequest IfCreatedAt(const std::string& key, Revision revision) {
  TxnRequest txn;
  AddEqual(txn, key, Compare::CREATE).set_create_revision(revision);
  return txn;
}

TxnRequest IfPutAt(const std::string& key, Revision revision) {
  TxnRequest txn;
  AddEqual(txn, key, Compare::MOD).set_mod_revision(revision);
  return txn;
}

}  // namespace kv::api
