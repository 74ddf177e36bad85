#include "server/process/admin_handlers.h"

#include <functional>
#include <memory>
#include <utility>

#include "absl/time/clock.h"
#include "base/status.h"
#include "server/runtime/caller.h"
#include "storage/disk_watch.h"

namespace kv {
namespace {

using cluster::PeerStatus;
using cluster::State;

kvd::v1::State ToWire(State state) {
  switch (state) {
    case State::kBlank:
      return kvd::v1::STATE_BLANK;
    case State::kPromised:
      return kvd::v1::STATE_PROMISED;
    case State::kMember:
      return kvd::v1::STATE_MEMBER;
    case State::kRemoved:
      return kvd::v1::STATE_REMOVED;
    case State::kHalted:
      return kvd::v1::STATE_HALTED;
    case State::kStale:
      return kvd::v1::STATE_STALE;
  }
  return kvd::v1::STATE_UNSPECIFIED;
}

kvd::v1::NodeStatusResponse ToWire(const cluster::NodeStatus& node_status) {
  kvd::v1::NodeStatusResponse response;
  response.set_name(node_status.name);
  response.set_state(ToWire(node_status.state));
  response.set_cluster_id(node_status.cluster_id);
  response.set_member_id(node_status.member_id);
  response.set_leader_id(node_status.leader);
  response.set_node_uuid(node_status.node_uuid);
  response.set_version(node_status.version);
  response.mutable_peer_urls()->Assign(node_status.peer_urls.begin(), node_status.peer_urls.end());
  response.mutable_client_urls()->Assign(node_status.client_urls.begin(),
                                         node_status.client_urls.end());
  if (node_status.holds) {
    kvd::v1::Log* log = response.mutable_log();
    log->set_term(node_status.holds->term);
    log->set_last_index(node_status.holds->last.index);
    log->set_last_term(node_status.holds->last.term);
    log->set_commit_index(node_status.holds->commit);
    log->set_revision(node_status.holds->revision);
    log->set_time_ms(node_status.holds->time_ms);
  }
  return response;
}

// The status of this process, with details that other processes do not receive.
kvd::v1::NodeStatusResponse Own(const Node& node, const cluster::NodeStatus& node_status) {
  kvd::v1::NodeStatusResponse response = ToWire(node_status);
  const MembershipStatus now = node.membership_status();
  response.set_state(ToWire(now.state));
  response.mutable_waits()->Assign(now.waits.begin(), now.waits.end());
  response.mutable_warnings()->Assign(now.warnings.begin(), now.warnings.end());
  return response;
}

kvd::v1::RecoverPlanResponse ToWire(const Node& node, const std::vector<PeerStatus>& seen,
                                    cluster::RecoveryPlan plan) {
  kvd::v1::RecoverPlanResponse response;
  for (const PeerStatus& peer : seen) {
    kvd::v1::RecoverPlanResponse::Process* process = response.add_processes();
    process->set_name(peer.who.name);
    process->mutable_peer_urls()->Assign(peer.who.peer_urls.begin(), peer.who.peer_urls.end());
    if (!peer.node_status.ok()) {
      process->set_error(std::string(Message(peer.node_status.status())));
    } else {
      const bool own = &peer == &seen.front();
      *process->mutable_node_status() =
          own ? Own(node, *peer.node_status) : ToWire(*peer.node_status);
    }
  }
  response.set_verdict(std::move(plan.verdict));
  response.set_loss(std::move(plan.loss));
  response.mutable_steps()->Assign(plan.steps.begin(), plan.steps.end());
  response.set_survivor(std::move(plan.survivor));
  response.set_cluster_id(plan.cluster_id);
  return response;
}

void DescribeProcess(const Node* node, const PortSecurity* security,
                     kvd::v1::MemberStatus& status) {
  if (node->uploader() != nullptr) node->uploader()->Describe(*status.mutable_backup());
  for (const std::string& warning : security->warnings()) status.add_warnings(warning);
  const MembershipStatus membership = node->membership_status();
  for (const std::string& warning : membership.warnings) status.add_warnings(warning);
  if (const auto hang = FindDiskHang())
    status.add_warnings("slow disk: " + hang->text + "; check the disk");
  for (const tls::Credentials* port : {security->client(), security->peer()}) {
    const auto context = port == nullptr ? nullptr : port->context();
    if (context == nullptr || context->certificate() == nullptr) continue;
    kvd::v1::Certificate& certificate = *status.add_certificates();
    certificate.set_port(port->options().port);
    certificate.set_seconds_left(
        absl::ToInt64Seconds(context->certificates_expire() - absl::Now()));
  }
}

// Also answers a call that the node drops while it stops.
template <typename Response>
Caller<absl::StatusOr<Response>> Answered(api::Done<Response> done) {
  return {std::move(done), MakeStatus(absl::StatusCode::kUnavailable, "the process is stopping")};
}

}  // namespace

api::AdminHandlers MakeAdminHandlers(Node* node, const PortSecurity* security,
                                     const DiscoveryConfig& discovery) {
  const cluster::Deployment deployment{.statefulset = discovery.statefulset,
                                       .kubernetes_namespace = discovery.kubernetes_namespace};
  api::AdminHandlers handlers;
  handlers.node_status = [node, security](api::Done<kvd::v1::NodeStatusResponse> done) {
    node->ReadNodeStatus([node, security, caller = Answered(std::move(done))](
                             const cluster::NodeStatus& node_status) mutable {
      kvd::v1::NodeStatusResponse response = Own(*node, node_status);
      for (const std::string& warning : security->warnings()) response.add_warnings(warning);
      response.set_has_peer_secret(security->peer() != nullptr && security->peer()->has_secret());
      caller.Answer(std::move(response));
    });
  };
  handlers.plan = [node, deployment](api::Done<kvd::v1::RecoverPlanResponse> done) {
    node->SurveyPeers([node, deployment, caller = Answered(std::move(done))](
                          const std::vector<PeerStatus>& seen) mutable {
      caller.Answer(ToWire(*node, seen, cluster::PlanRecovery(seen, deployment)));
    });
  };
  handlers.forget = [node](uint64_t cluster_id, api::Done<kvd::v1::ForgetClusterResponse> done) {
    node->ForgetCluster(cluster_id,
                        [caller = Answered(std::move(done))](const absl::Status& status) mutable {
                          if (status.ok()) return caller.Answer(kvd::v1::ForgetClusterResponse());
                          caller.Answer(status);
                        });
  };
  handlers.describe = std::bind_front(DescribeProcess, node, security);
  return handlers;
}

}  // namespace kv
