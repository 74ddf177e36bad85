#include "server/api/services/cluster/admin_service.h"

#include <algorithm>
#include <string>

#include "base/status.h"
#include "server/api/admin/cluster_monitor.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/middleware/rpc_service.h"

namespace kv::api {
namespace {

template <typename Response>
Done<std::string> AsEncoded(Done<Encoded<Response>> done) {
  return Mapped<std::string>(std::move(done),
                             [](std::string bytes) { return Encoded<Response>{std::move(bytes)}; });
}

void HideLongNumbers(std::string& key) {
  constexpr char kDigits[] = "0123456789abcdefABCDEF";
  constexpr size_t kDigitsMin = 12;  // Only 1 in 500,000 random lease IDs has fewer digits.
  for (size_t at = 0; at < key.size(); ++at) {
    const size_t digits = std::min(key.find_first_not_of(kDigits, at), key.size()) - at;
    if (digits >= kDigitsMin) key.replace(at, digits, 1, '*');
  }
}

// Replaces each run of 12 or more hexadecimal digits in the reported keys with "*". This hides the
// lease IDs in the keys of locks, because anyone who knows a lease's ID can revoke it once it has
// no keys attached.
void HideLeaseIds(kvd::v1::ActivityResponse& response) {
  for (auto& row : *response.mutable_prefixes()) HideLongNumbers(*row.mutable_prefix());
  for (auto& row : *response.mutable_clients()) HideLongNumbers(*row.mutable_busiest_prefix());
  for (auto& row : *response.mutable_slow_requests()) HideLongNumbers(*row.mutable_key());
  for (auto& row : *response.mutable_lagging_watchers()) HideLongNumbers(*row.mutable_key());
}

std::string WithoutLeaseIds(const std::string& encoded) {
  kvd::v1::ActivityResponse response;
  if (!response.ParseFromString(encoded)) return {};
  HideLeaseIds(response);
  return response.SerializeAsString();
}

}  // namespace

void AdminService::AddTo(RpcService& rpcs) {
  rpcs.AddUnary("Admin/NodeStatus", this, &AdminService::NodeStatus);
  rpcs.AddUnary("Admin/RecoveryFacts", this, &AdminService::RecoveryFacts);
  rpcs.AddUnary("Admin/ForgetCluster", this, &AdminService::ForgetCluster);
  if (handlers_.debug_info) rpcs.AddUnary("Admin/DebugInfo", this, &AdminService::DebugInfo);
  if (monitor_ == nullptr) return;
  rpcs.AddUnary("Admin/ClusterStatus", this, &AdminService::ClusterStatus);
  rpcs.AddUnary("Admin/Activity", this, &AdminService::ClusterActivity);
}

void AdminService::NodeStatus(const Call&, kvd::v1::NodeStatusRequest,
                              Done<kvd::v1::NodeStatusResponse> done) {
  if (!handlers_.memory) return handlers_.node_status(std::move(done));
  handlers_.node_status([memory = handlers_.memory(), done = std::move(done)](
                            absl::StatusOr<kvd::v1::NodeStatusResponse> response) mutable {
    if (response.ok()) *response->mutable_memory() = std::move(memory);
    std::move(done)(std::move(response));
  });
}

void AdminService::RecoveryFacts(const Call& call, const kvd::v1::RecoveryFactsRequest&,
                                 Done<kvd::v1::RecoveryFactsResponse> done) {
  handlers_.recovery_facts(call, std::move(done));
}

void AdminService::ForgetCluster(const Call& call, kvd::v1::ForgetClusterRequest request,
                                 Done<kvd::v1::ForgetClusterResponse> done) {
  if (!call.local) {
    return std::move(done)(
        PermissionDenied("permission denied: run this command on the same host as kvd, with an "
                         "endpoint on 127.0.0.1"));
  }
  if (request.cluster_id() == 0) {
    return std::move(done)(InvalidArgument("cluster_id is not provided"));
  }
  handlers_.forget(request.cluster_id(), std::move(done));
}

void AdminService::DebugInfo(const Call&, const kvd::v1::DebugInfoRequest&,
                             Done<kvd::v1::DebugInfoResponse> done) {
  handlers_.debug_info(std::move(done));
}

void AdminService::ClusterStatus(const Call& call, const kvd::v1::ClusterStatusRequest&,
                                 Done<Encoded<kvd::v1::ClusterStatusResponse>> done) {
  auto survey = [this, done = std::move(done)](const absl::Status& may_observe) mutable {
    // Any caller gets the status, but only root and observers get the version that names clients.
    using enum ClusterMonitor::Encoding;
    monitor_->ClusterStatus(may_observe.ok() ? kWithClients : kProtobuf,
                            AsEncoded(std::move(done)));
  };
  context_->CheckObserver(call.principal, std::move(survey));
}

void AdminService::ClusterActivity(const Call& call, const kvd::v1::ActivityRequest&,
                                   Done<Encoded<kvd::v1::ActivityResponse>> done) {
  auto survey = [this, principal = call.principal,
                 done = std::move(done)](const absl::Status& may_observe) mutable {
    if (!may_observe.ok()) return std::move(done)(may_observe);
    Done<std::string> respond = AsEncoded(std::move(done));
    if (!context_->PermissionsOf(principal).unlimited()) {
      respond = Mapped<std::string>(std::move(respond), WithoutLeaseIds);
    }
    monitor_->ClusterActivity(std::move(respond));
  };
  context_->CheckObserver(call.principal, std::move(survey));
}

}  // namespace kv::api
