#include "server/services/common/inner_calls.h"

#include <functional>
#include <utility>

#include "base/status.h"
#include "server/http/grpc_wire.h"
#include "server/services/common/answers.h"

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

constexpr int64_t kOwnLeaseTtl = 60;  // Seconds.

template <typename Response>
Done<Encoded<Response>> Decoded(Done<Response> done) {
  Done<Response> inner = [done = std::move(done)](absl::StatusOr<Response> response) mutable {
    if (!response.ok()) return std::move(done)(AsUnknown(response.status()));
    std::move(done)(std::move(response));
  };
  return Converted<Response>(std::move(inner), [](Response response) { return response; });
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

void InnerCalls::Range(const Call& call, RangeRequest request, Done<RangeResponse> done) {
  kv_->Range(call, std::move(request), Decoded(std::move(done)));
}

void InnerCalls::Txn(const Call& call, TxnRequest request, Done<TxnResponse> done) {
  kv_->Txn(call, Receive(std::move(request)), Decoded(std::move(done)));
}

void InnerCalls::Delete(const Call& call, DeleteRangeRequest request,
                        Done<DeleteRangeResponse> done) {
  kv_->DeleteRange(call, Receive(std::move(request)), Decoded(std::move(done)));
}

void InnerCalls::WithLease(const Call& call, int64_t lease, Done<int64_t> done) {
  if (lease != 0) return std::move(done)(lease);
  LeaseGrantRequest request;
  request.set_ttl(kOwnLeaseTtl);
  lease_->Grant(
      call, request,
      Decoded(Mapped<LeaseGrantResponse>(std::move(done), std::mem_fn(&LeaseGrantResponse::id))));
}

absl::Status AsUnknown(const absl::Status& status) {
  return absl::UnknownError(std::string(TextForClients(status)));
}

std::string PrefixOf(const std::string& name) { return name + '/'; }

std::string EndOfPrefix(std::string prefix) {
  while (!prefix.empty() && static_cast<unsigned char>(prefix.back()) == 0xff) prefix.pop_back();
  if (prefix.empty()) return {'\0'};
  prefix.back() = static_cast<char>(static_cast<unsigned char>(prefix.back()) + 1);
  return prefix;
}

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
