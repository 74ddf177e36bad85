// Implements etcdserverpb.Lease.
//
// Grants and revocations go through the Raft log. Only the leader tracks remaining TTLs, so
// LeaseManager forwards renewals and TTL queries to it.
#pragma once

#include <string>
#include "proto/etcd/rpc.pb.h"
#include "server/api/admin/activity_recorder.h"
#include "server/api/limits/read_scheduler.h"
#include "server/api/limits/space_guard.h"
#include "server/api/limits/throttle.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/common/waiting_calls.h"

namespace kv::api {

class Authenticator;

class LeaseService {
 public:
  struct Parts : CommonParts {
    LeaseManager& leases;
    ReadScheduler& reads;
    SpaceGuard& space;
    ActivityRecorder& activity;
    WaitingCalls& waiting;
    const Authenticator& authenticator;
  };
  explicit LeaseService(const Parts& parts) : parts_(parts) {}

  Task<Encoded<etcdserverpb::LeaseGrantResponse>> Grant(const Call& call,
                                                        etcdserverpb::LeaseGrantRequest request);
  // Like Grant, but appends these encoded fields to the command.
  Task<Encoded<etcdserverpb::LeaseGrantResponse>> GrantWith(const Call& call,
                                                            etcdserverpb::LeaseGrantRequest request,
                                                            std::string fields);
  // Renews one lease, and returns its TTL.
  Task<int64_t> Renew(const Call& call, int64_t lease);
  // Proposes LEASE_REVOKE repeatedly until all keys of the lease are deleted.
  Task<Encoded<etcdserverpb::LeaseRevokeResponse>> Revoke(const Call& call,
                                                          etcdserverpb::LeaseRevokeRequest request);
  // Renews leases in batches, until the client closes its side.
  void KeepAlive(const Call& call, Reader<etcdserverpb::LeaseKeepAliveRequest>* reader,
                 Writer<etcdserverpb::LeaseKeepAliveResponse>* writer);
  Task<Encoded<etcdserverpb::LeaseTimeToLiveResponse>> TimeToLive(
      const Call& call, etcdserverpb::LeaseTimeToLiveRequest request);
  // Lists all leases for root. Other users never see leases that someone else owns.
  Task<Encoded<etcdserverpb::LeaseLeasesResponse>> Leases(const Call& call,
                                                          etcdserverpb::LeaseLeasesRequest request);

 private:
  const Parts parts_;
  Throttle sorts_;  // Limits the calls that sort all leases.
};

}  // namespace kv::api
