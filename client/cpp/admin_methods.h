// The methods of the services kvd.v1.Admin and kvd.v1.Quotas, for RpcClient::Call.
#pragma once

#include "client/cpp/rpc_client.h"
#include "proto/kvd/v1/admin.pb.h"

namespace kv::client {

inline constexpr Method<kvd::v1::NodeStatusRequest, kvd::v1::NodeStatusResponse> kNodeStatus{
    "/kvd.v1.Admin/NodeStatus", Kind::kRead};
inline constexpr Method<kvd::v1::RecoveryFactsRequest, kvd::v1::RecoveryFactsResponse>
    kRecoveryFacts{"/kvd.v1.Admin/RecoveryFacts", Kind::kRead};
inline constexpr Method<kvd::v1::ForgetClusterRequest, kvd::v1::ForgetClusterResponse>
    kForgetCluster{"/kvd.v1.Admin/ForgetCluster", Kind::kWrite};
inline constexpr Method<kvd::v1::DebugInfoRequest, kvd::v1::DebugInfoResponse> kDebugInfo{
    "/kvd.v1.Admin/DebugInfo", Kind::kRead};
inline constexpr Method<kvd::v1::ClusterStatusRequest, kvd::v1::ClusterStatusResponse>
    kClusterStatus{"/kvd.v1.Admin/ClusterStatus", Kind::kRead};
inline constexpr Method<kvd::v1::ActivityRequest, kvd::v1::ActivityResponse> kActivity{
    "/kvd.v1.Admin/Activity", Kind::kRead};
inline constexpr Method<kvd::v1::EraseRequest, kvd::v1::EraseResponse> kErase{"/kvd.v1.Admin/Erase",
                                                                              Kind::kRead};

inline constexpr Method<kvd::v1::Quota, kvd::v1::QuotaChangeResponse> kQuotaSet{
    "/kvd.v1.Quotas/Set", Kind::kWrite};
inline constexpr Method<kvd::v1::QuotaRemoveRequest, kvd::v1::QuotaChangeResponse> kQuotaRemove{
    "/kvd.v1.Quotas/Remove", Kind::kWrite};
inline constexpr Method<kvd::v1::QuotaListRequest, kvd::v1::QuotaListResponse> kQuotaList{
    "/kvd.v1.Quotas/List", Kind::kRead};

}  // namespace kv::client
