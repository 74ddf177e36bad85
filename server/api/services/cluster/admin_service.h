// Implements kvd.v1.Admin by validating requests and delegating them to AdminHandlers.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>

#include "proto/kvd/v1/admin.pb.h"
#include "server/api/rpc/call.h"

namespace kv::api {

class ClusterMonitor;
class RpcService;
class ServiceContext;

// Each handler may be called from any thread, does not block, and calls its `Done` once.
struct AdminHandlers {
  std::function<void(Done<kvd::v1::NodeStatusResponse>)> node_status;
  std::function<kvd::v1::Memory()> memory = {};  // Optional. Reports the memory usage.
  std::function<void(const Call&, Done<kvd::v1::RecoveryFactsResponse>)> recovery_facts;
  std::function<void(uint64_t cluster_id, Done<kvd::v1::ForgetClusterResponse>)> forget;
  // Optional. Adds backup state, certificates and warnings to a member's status.
  std::function<void(kvd::v1::MemberStatus&)> describe = {};
  std::function<void(Done<kvd::v1::DebugInfoResponse>)> debug_info = {};  // Optional.
  // Optional. Says why joining the cluster would bypass authentication, or returns "".
  std::function<std::string()> why_joins_bypass_auth = {};
};

class AdminService {
 public:
  // The cluster-wide methods are registered only if there is a `monitor`. They also need `context`.
  explicit AdminService(AdminHandlers handlers, ClusterMonitor* monitor = nullptr,
                        const ServiceContext* context = nullptr)
      : handlers_(std::move(handlers)), monitor_(monitor), context_(context) {}

  // Registers the methods. The service must outlive them.
  void AddTo(RpcService& rpcs);

  void NodeStatus(const Call& call, kvd::v1::NodeStatusRequest request,
                  Done<kvd::v1::NodeStatusResponse> done);
  void RecoveryFacts(const Call& call, const kvd::v1::RecoveryFactsRequest& request,
                     Done<kvd::v1::RecoveryFactsResponse> done);
  void ForgetCluster(const Call& call, kvd::v1::ForgetClusterRequest request,
                     Done<kvd::v1::ForgetClusterResponse> done);
  void DebugInfo(const Call& call, const kvd::v1::DebugInfoRequest& request,
                 Done<kvd::v1::DebugInfoResponse> done);
  void ClusterStatus(const Call& call, const kvd::v1::ClusterStatusRequest& request,
                     Done<Encoded<kvd::v1::ClusterStatusResponse>> done);
  void ClusterActivity(const Call& call, const kvd::v1::ActivityRequest& request,
                       Done<Encoded<kvd::v1::ActivityResponse>> done);

 private:
  const AdminHandlers handlers_;
  ClusterMonitor* const monitor_;
  const ServiceContext* const context_;
};

}  // namespace kv::api
