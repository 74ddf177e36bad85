// The service etcdserverpb.Cluster: lists and changes the members.
#pragma once

#include "proto/etcd/rpc.pb.h"
#include "server/rpc/call.h"
#include "server/services/common/context.h"

namespace kv::api {

// Any member accepts changes and forwards them to the leader. They pass through joint consensus.
// The response follows when the change is complete.
class ClusterService {
 public:
  explicit ClusterService(ServiceContext* context) : context_(context) {}

  void MemberList(const Call& call, etcdserverpb::MemberListRequest request,
                  Done<etcdserverpb::MemberListResponse> done);
  void MemberAdd(const Call& call, etcdserverpb::MemberAddRequest request,
                 Done<etcdserverpb::MemberAddResponse> done);
  void MemberRemove(const Call& call, etcdserverpb::MemberRemoveRequest request,
                    Done<etcdserverpb::MemberRemoveResponse> done);
  void MemberUpdate(const Call& call, etcdserverpb::MemberUpdateRequest request,
                    Done<etcdserverpb::MemberUpdateResponse> done);
  void MemberPromote(const Call& call, etcdserverpb::MemberPromoteRequest request,
                     Done<etcdserverpb::MemberPromoteResponse> done);

 private:
  ServiceContext* const context_;
};

}  // namespace kv::api
