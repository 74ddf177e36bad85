// Implements etcdserverpb.Cluster, the membership API. Any member accepts a membership change and
// forwards it to the leader, which applies it using joint consensus. The client gets its response
// once the change is complete.
#pragma once

#include "proto/etcd/rpc.pb.h"
#include "server/api/services/common/context.h"

namespace kv::api {

class ClusterService {
 public:
  explicit ClusterService(const CommonParts& parts) : parts_(parts) {}

  Task<etcdserverpb::MemberListResponse> MemberList(const Call& call,
                                                    etcdserverpb::MemberListRequest request);
  Task<etcdserverpb::MemberAddResponse> MemberAdd(const Call& call,
                                                  etcdserverpb::MemberAddRequest request);
  Task<etcdserverpb::MemberRemoveResponse> MemberRemove(const Call& call,
                                                        etcdserverpb::MemberRemoveRequest request);
  Task<etcdserverpb::MemberUpdateResponse> MemberUpdate(const Call& call,
                                                        etcdserverpb::MemberUpdateRequest request);
  Task<etcdserverpb::MemberPromoteResponse> MemberPromote(
      const Call& call, etcdserverpb::MemberPromoteRequest request);

 private:
  using Plan = std::function<absl::StatusOr<raft::MemberChange>(const raft::Members&)>;
  Task<raft::Members> Change(Call call, Plan plan);

  const CommonParts parts_;
};

}  // namespace kv::api
