#include "server/api/services/middleware/operations.h"

#include <string>

#include "proto/etcd/election.pb.h"
#include "proto/etcd/lock.pb.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/browse.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "storage/mvcc/quotas.h"

namespace kv::api {
namespace operations {
namespace {

using enum Operation::Kind;

Operation OnPrefix(Operation::Kind kind, std::string_view prefix, int64_t lease = 0) {
  return {.kind = kind, .key = prefix, .prefix = true, .lease = lease};
}

Operation ToOperation(const etcdserverpb::RangeRequest& r) {
  return {kRead, r.key(), r.range_end()};
}
Operation ToOperation(const etcdserverpb::PutRequest& r) {
  return {.kind = kPut, .key = r.key(), .lease = r.lease()};
}
Operation ToOperation(const etcdserverpb::DeleteRangeRequest& r) {
  return {kDelete, r.key(), r.range_end()};
}
Operation ToOperation(const etcdserverpb::LeaseGrantRequest& r) {
  return {.kind = kGrant, .lease = r.id()};
}
Operation ToOperation(const etcdserverpb::LeaseRevokeRequest& r) {
  return {.kind = kRevoke, .lease = r.id()};
}
Operation ToOperation(const v3lockpb::LockRequest& r) {
  return OnPrefix(kPut, r.name(), r.lease());
}
Operation ToOperation(const v3lockpb::UnlockRequest& r) { return {kDelete, r.key()}; }
Operation ToOperation(const v3electionpb::CampaignRequest& r) {
  return OnPrefix(kPut, r.name(), r.lease());
}
Operation ToOperation(const v3electionpb::ProclaimRequest& r) { return {kPut, r.leader().key()}; }
Operation ToOperation(const v3electionpb::ResignRequest& r) { return {kDelete, r.leader().key()}; }
Operation ToOperation(const v3electionpb::LeaderRequest& r) { return OnPrefix(kRead, r.name()); }
Operation ToOperation(const kvd::v1::ChildrenRequest& r) { return OnPrefix(kRead, r.prefix()); }
Operation ToOperation(const kvd::v1::SearchRequest& r) { return OnPrefix(kRead, r.prefix()); }
Operation ToOperation(const kvd::v1::ValueRequest& r) { return {kRead, r.key()}; }
Operation ToOperation(const kvd::v1::LeasesRequest&) { return OnPrefix(kRead, ""); }
Operation ToOperation(const kvd::v1::LocksRequest&) { return OnPrefix(kRead, ""); }
Operation ToOperation(const kvd::v1::SalvageRequest& r) { return {kRead, r.key(), r.range_end()}; }
Operation ToOperation(const kvd::v1::GetRequest& r) { return {kRead, r.key()}; }
Operation ToOperation(const kvd::v1::PutRequest& r) {
  return {.kind = kPut, .key = r.key(), .lease = r.lease_id()};
}
Operation ToOperation(const kvd::v1::IncrementRequest& r) { return {kPut, r.key()}; }
Operation ToOperation(const kvd::v1::GrantLeaseRequest&) { return {.kind = kGrant}; }
Operation ToOperation(const kvd::v1::RevokeLeaseRequest& r) {
  return {.kind = kRevoke, .lease = r.lease_id()};
}
Operation ToOperation(const kvd::v1::LockRequest& r) {
  return OnPrefix(kPut, r.name(), r.lease_id());
}
Operation ToOperation(const kvd::v1::DeleteRequest& r) { return {kDelete, r.key()}; }
Operation ToOperation(const kvd::v1::PutWithTtlRequest& r) { return {kPut, r.key()}; }
Operation ToOperation(const kvd::v1::GetTtlRequest& r) { return {kRead, r.key()}; }
Operation ToOperation(const kvd::v1::DeletePrefixRequest& r) {
  return OnPrefix(kDelete, r.prefix());
}
Operation ToOperation(const kvd::v1::WatchRequest& r) {
  if (r.target_case() == kvd::v1::WatchRequest::kPrefix) return OnPrefix(kRead, r.prefix());
  return {kRead, r.key()};
}
Operation ToOperation(const kvd::v1::ScanRequest& r) {
  if (!r.has_span()) return OnPrefix(kRead, r.prefix());
  const std::string_view end = r.span().end();
  // An empty end means "no upper bound", which etcd writes as "\0".
  return {kRead, r.span().first(), end.empty() ? std::string_view("\0", 1) : end};
}

void List(const auto& request, Operations& list) { list.push_back(ToOperation(request)); }

void List(const etcdserverpb::LeaseTimeToLiveRequest& request, Operations& list) {
  if (request.keys()) list.push_back(OnPrefix(kRead, "", request.id()));
}

void List(const kvd::v1::BatchGetRequest& batch, Operations& list) {
  for (const std::string& key : batch.keys()) list.push_back({kRead, key});
}

void List(const kvd::v1::BatchRequest& batch, Operations& list) {
  for (const auto& condition : batch.conditions()) list.push_back({kCompare, condition.key()});
  for (const auto& write : batch.writes()) {
    if (write.has_put())
      list.push_back({.kind = kPut, .key = write.put().key(), .lease = write.put().lease_id()});
    if (write.has_delete_()) list.push_back({kDelete, write.delete_().key()});
  }
}

void List(const etcdserverpb::TxnRequest& txn, Operations& list) {
  for (const etcdserverpb::Compare& compare : txn.compare()) {
    list.push_back({kCompare, compare.key(), compare.range_end()});
  }
  for (const auto* branch : {&txn.success(), &txn.failure()}) {
    const size_t first = list.size();
    for (const etcdserverpb::RequestOp& op : *branch) {
      if (op.has_request_range()) List(op.request_range(), list);
      if (op.has_request_put()) List(op.request_put(), list);
      if (op.has_request_delete_range()) List(op.request_delete_range(), list);
      if (op.has_request_txn()) List(op.request_txn(), list);
    }
    for (size_t i = first; i < list.size(); ++i) {
      list[i].branch = branch == &txn.success() ? "success" : "failure";
    }
  }
}

// Returns the List overload for whichever of the request types has the descriptor `type`, or null.
template <typename Request, typename... Others>
ListOperations Find(const google::protobuf::Descriptor* type) {
  if (type == Request::descriptor()) {
    return [](const google::protobuf::Message& request, Operations& list) {
      List(static_cast<const Request&>(request), list);
    };
  }
  if constexpr (sizeof...(Others) > 0) return Find<Others...>(type);
  return nullptr;
}

}  // namespace
}  // namespace operations

KeyRange Operation::range() const {
  return prefix ? RangeOfPrefix(std::string(key)) : KeyRange::FromRequest(key, range_end);
}

ListOperations OperationsOf(const google::protobuf::Descriptor* type) {
  return operations::Find<
      etcdserverpb::RangeRequest, etcdserverpb::PutRequest, etcdserverpb::DeleteRangeRequest,
      etcdserverpb::TxnRequest, etcdserverpb::LeaseGrantRequest, etcdserverpb::LeaseRevokeRequest,
      etcdserverpb::LeaseTimeToLiveRequest, v3lockpb::LockRequest, v3lockpb::UnlockRequest,
      v3electionpb::CampaignRequest, v3electionpb::ProclaimRequest, v3electionpb::ResignRequest,
      v3electionpb::LeaderRequest, kvd::v1::GetRequest, kvd::v1::PutRequest, kvd::v1::DeleteRequest,
      kvd::v1::PutWithTtlRequest, kvd::v1::BatchGetRequest, kvd::v1::GetTtlRequest,
      kvd::v1::DeletePrefixRequest, kvd::v1::BatchRequest, kvd::v1::WatchRequest,
      kvd::v1::ScanRequest, kvd::v1::ChildrenRequest, kvd::v1::ValueRequest, kvd::v1::LeasesRequest,
      kvd::v1::LocksRequest, kvd::v1::SalvageRequest, kvd::v1::SearchRequest,
      kvd::v1::IncrementRequest, kvd::v1::GrantLeaseRequest, kvd::v1::RevokeLeaseRequest,
      kvd::v1::LockRequest>(type);
}

}  // namespace kv::api
