// Implements kvd.v1.KV, a smaller API for programs without an etcd client. Each request is
// translated for the services of the etcd API, so both APIs have the same semantics and limits.
// This class serves the reads and watches, and its members serve the rest.
#pragma once

#include "proto/kvd/v1/kv.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/auth/auth_service.h"
#include "server/api/services/common/context.h"
#include "server/api/services/kv/kv_service.h"
#include "server/api/services/lease/lease_service.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/api/services/native/native_context.h"
#include "server/api/services/native/native_leases.h"
#include "server/api/services/native/native_writes.h"
#include "server/api/services/watch/watch_service.h"

namespace kv::api {

class NativeKvService {
 public:
  struct Parts : CommonParts {
    KvService& kv;
    LeaseService& lease;
    WatchService& watch;
    AuthService& auth;
    const LockParts& locks;
  };
  explicit NativeKvService(const Parts& parts) : parts_(parts) {}

  void AddTo(RpcService& rpcs);
  // Wraps a method of this service so that it returns native API errors (native_errors.h).
  RpcMethod WithNativeErrors(const Method& rule, RpcMethod method) const;

 private:
  void Get(const Call& call, kvd::v1::GetRequest request, Done<Encoded<kvd::v1::GetResponse>> done);
  void BatchGet(const Call& call, kvd::v1::BatchGetRequest request,
                Done<kvd::v1::BatchGetResponse> done);
  Task<kvd::v1::GetTtlResponse> GetTtl(const Call& call, kvd::v1::GetTtlRequest request);
  void Scan(const Call& call, kvd::v1::ScanRequest request, Writer<kvd::v1::ScanResponse>* writer);
  void Watch(const Call& call, kvd::v1::WatchRequest request,
             Writer<WatchService::Response>* writer);
  void Authenticate(const Call& call, kvd::v1::AuthenticateRequest request,
                    Done<kvd::v1::AuthenticateResponse> done);

  // Checks a GetRequest, a BatchGetRequest or a ScanRequest.
  template <typename Request>
  absl::Status CheckRead(const Request& request) const;
  // Sends the first responses of a watch. Returns the revision after which its changes begin.
  Task<Revision> BeginWatch(const Call& call, kvd::v1::WatchRequest request,
                            etcdserverpb::RangeRequest range,
                            Writer<WatchService::Response>* writer);

  const Parts parts_;
  NativeContext native_{parts_};
  NativeWrites writes_{native_, parts_.kv};
  NativeLeases leases_{native_, parts_.lease, parts_.locks};
};

}  // namespace kv::api
