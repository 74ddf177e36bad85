// Implements kvd.v1.KV, a smaller API for programs without an etcd client. Each request is
// translated for the services of the etcd API, so both APIs have the same semantics and limits.
#pragma once

#include "proto/kvd/v1/kv.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/auth/auth_service.h"
#include "server/api/services/common/context.h"
#include "server/api/services/kv/kv_service.h"
#include "server/api/services/lease/lease_service.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/api/services/watch/watch_service.h"

namespace kv::api {

class NativeKvService {
 public:
  struct Parts : CommonParts {
    KvService& kv;
    LeaseService& lease;
    WatchService& watch;
    AuthService& auth;
  };
  explicit NativeKvService(const Parts& parts) : parts_(parts) {}

  void AddTo(RpcService& rpcs);
  // Wraps a method of this service so that it returns native API errors (native_errors.h).
  RpcMethod WithNativeErrors(const Method& rule, RpcMethod method) const;

 private:
  void Put(const Call& call, Received<kvd::v1::PutRequest> request,
           Done<kvd::v1::PutResponse> done);
  void PutWithTtl(const Call& call, kvd::v1::PutWithTtlRequest request,
                  Done<kvd::v1::PutResponse> done);
  void Get(const Call& call, kvd::v1::GetRequest request, Done<kvd::v1::GetResponse> done);
  void BatchGet(const Call& call, kvd::v1::BatchGetRequest request,
                Done<kvd::v1::BatchGetResponse> done);
  Task<kvd::v1::GetTtlResponse> GetTtl(const Call& call, kvd::v1::GetTtlRequest request);
  void Delete(const Call& call, kvd::v1::DeleteRequest request, Done<kvd::v1::DeleteResponse> done);
  void DeletePrefix(const Call& call, kvd::v1::DeletePrefixRequest request,
                    Done<kvd::v1::DeletePrefixResponse> done);
  void WriteBatch(const Call& call, kvd::v1::BatchRequest request,
                  Done<kvd::v1::BatchResponse> done);
  void Scan(const Call& call, kvd::v1::ScanRequest request, Writer<kvd::v1::ScanResponse>* writer);
  void Watch(const Call& call, kvd::v1::WatchRequest request,
             Writer<WatchService::Response>* writer);
  void Authenticate(const Call& call, kvd::v1::AuthenticateRequest request,
                    Done<kvd::v1::AuthenticateResponse> done);

  // Fails if this member is a learner or has lost its leader. Always passes with `allow_stale`.
  absl::Status CheckServes(bool allow_stale = false) const;
  absl::Status CheckRead(int64_t revision, bool allow_stale) const;
  // Runs a transaction whose comparisons come from AddCondition, and reports a failed condition as
  // an error. The `lease` field of each put holds a TTL in seconds, not a lease ID.
  void Commit(const Call& call, etcdserverpb::TxnRequest txn, Done<etcdserverpb::TxnResponse> done);
  // Sends the first responses of a watch. Returns the revision after which its changes begin.
  Task<Revision> BeginWatch(const Call& call, kvd::v1::WatchRequest request,
                            etcdserverpb::RangeRequest range,
                            Writer<WatchService::Response>* writer);

  const Parts parts_;
};

}  // namespace kv::api
