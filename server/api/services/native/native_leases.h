// The methods of kvd.v1.KV for leases and locks, which are those of etcd's API.
#pragma once

#include "proto/kvd/v1/kv.pb.h"
#include "server/api/services/lease/lease_service.h"
#include "server/api/services/lock/lock_queue.h"
#include "server/api/services/middleware/rpc_service.h"
#include "server/api/services/native/native_context.h"

namespace kv::api {

class NativeLeases {
 public:
  NativeLeases(NativeContext& native, LeaseService& leases, const LockParts& locks)
      : native_(native), leases_(leases), locks_(locks) {}

  void AddTo(RpcService& rpcs);

 private:
  Task<kvd::v1::GrantLeaseResponse> Grant(const Call& call, kvd::v1::GrantLeaseRequest request);
  Task<kvd::v1::RenewLeaseResponse> Renew(const Call& call, kvd::v1::RenewLeaseRequest request);
  Task<kvd::v1::RevokeLeaseResponse> Revoke(const Call& call, kvd::v1::RevokeLeaseRequest request);
  void Lock(const Call& call, kvd::v1::LockRequest request, Writer<kvd::v1::LockResponse>* writer);
  Task<> CheckLock(const Call& call, kvd::v1::LockRequest request);
  void Enqueue(const Call& call, const QueueRequest& request,
               Writer<kvd::v1::LockResponse>* writer);

  NativeContext& native_;
  LeaseService& leases_;
  const LockParts& locks_;
};

}  // namespace kv::api
