#include "server/app/admin_handlers.h"

#include <algorithm>
#include <filesystem>
#include <functional>
#include <utility>

#include "absl/time/clock.h"
#include "base/runtime/completion.h"
#include "base/status.h"
#include "server/member/cluster/hello.h"
#include "storage/disk/disk_watch.h"

namespace kv {
namespace {

using cluster::PeerStatus;
using cluster::State;

kvd::v1::State ToApi(State state) {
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

kvd::v1::Log ToWire(const cluster::Holding& holds) {
  kvd::v1::Log log;
  log.set_term(holds.term());
  log.set_last_index(holds.last().index());
  log.set_last_term(holds.last().term());
  log.set_commit_index(holds.commit());
  log.set_revision(holds.revision());
  log.set_time_ms(holds.time_ms());
  return log;
}

kvd::v1::NodeStatusResponse ToWire(const cluster::NodeStatus& node_status) {
  kvd::v1::NodeStatusResponse response;
  response.set_name(node_status.name());
  response.set_state(ToApi(cluster::StateOf(node_status)));
  response.set_cluster_id(node_status.cluster_id());
  response.set_member_id(node_status.member_id());
  response.set_leader_id(node_status.leader_id());
  response.set_node_uuid(node_status.node_uuid());
  response.set_version(node_status.version());
  *response.mutable_peer_urls() = node_status.peer_urls();
  *response.mutable_client_urls() = node_status.client_urls();
  if (node_status.has_holds()) *response.mutable_log() = ToWire(node_status.holds());
  return response;
}

// The status of this process, with details that other processes do not receive.
kvd::v1::NodeStatusResponse Own(const Node& node, const cluster::NodeStatus& node_status) {
  kvd::v1::NodeStatusResponse response = ToWire(node_status);
  const MembershipStatus now = node.membership_status();
  response.set_state(ToApi(now.state));
  for (const std::string& wait : WaitsOf(node)) response.add_waits(wait);
  response.mutable_warnings()->Assign(now.warnings.begin(), now.warnings.end());
  return response;
}

kvd::v1::RecoverPlanResponse::Backup ToWire(const cluster::BackupEnd& end) {
  kvd::v1::RecoverPlanResponse::Backup backup;
  backup.set_url(end.url);
  backup.set_key_file(end.key_file);
  backup.set_cluster_id(end.cluster_id);
  backup.set_error(end.error);
  backup.set_complete(end.complete);
  backup.set_foreign(end.foreign);
  backup.set_ancestors(end.ancestors.SerializeAsString());
  backup.set_continued_by(end.continued_by);
  backup.set_restored_from(end.restored_from.cluster_id);
  backup.set_restored_revision(end.restored_from.revision);
  if (!end.error.empty()) return backup;
  *backup.mutable_log() = ToWire(cluster::MakeHolding(0, end.last, end.last.index, {}));
  backup.mutable_log()->set_revision(end.revision);
  backup.mutable_log()->set_time_ms(end.time_ms);
  return backup;
}

cluster::RecoveryFacts FromWire(const kvd::v1::RecoverPlanRequest& request) {
  cluster::RecoveryFacts facts;
  for (const auto& process : request.processes()) {
    const absl::Status unknown = absl::UnknownError(process.error());
    facts.processes.push_back({.who = {process.name(), cluster::ToVector(process.peer_urls())},
                               .node_status = process.report().empty()
                                                  ? unknown
                                                  : cluster::DecodeHelloAnswer(process.report())});
  }
  for (const auto& backup : request.backups()) {
    const kvd::v1::Log& log = backup.log();
    facts.backups.push_back(
        {.url = backup.url(),
         .key_file = backup.key_file(),
         .cluster_id = backup.cluster_id(),
         .error = backup.error(),
         .last = {.index = log.last_index(), .term = log.last_term()},
         .revision = log.revision(),
         .time_ms = log.time_ms(),
         .complete = backup.complete(),
         .ancestors = cluster::DecodeAncestors(backup.ancestors()),
         .foreign = backup.foreign(),
         .continued_by = backup.continued_by(),
         .restored_from = {backup.restored_from(), backup.restored_revision()}});
  }
  return cluster::WithoutDuplicates(facts);
}

kvd::v1::RecoverPlanResponse MakePlan(const Node& node, const cluster::RecoveryFacts& facts,
                                      const cluster::Deployment& deployment) {
  kvd::v1::RecoverPlanResponse response;
  for (const PeerStatus& peer : facts.processes) {
    kvd::v1::RecoverPlanResponse::Process* process = response.add_processes();
    process->set_name(peer.who.name);
    process->mutable_peer_urls()->Assign(peer.who.peer_urls.begin(), peer.who.peer_urls.end());
    if (!peer.node_status.ok()) {
      process->set_error(std::string(Message(peer.node_status.status())));
    } else {
      const bool own = &peer == &facts.processes.front() && peer.who.name == deployment.name;
      *process->mutable_node_status() =
          own ? Own(node, *peer.node_status) : ToWire(*peer.node_status);
      process->set_report(cluster::EncodeHello(*peer.node_status));
    }
  }
  for (const cluster::BackupEnd& end : facts.backups) *response.add_backups() = ToWire(end);
  cluster::RecoveryPlan plan = cluster::PlanRecovery(facts, deployment);
  response.set_verdict(std::move(plan.verdict));
  response.set_loss(std::move(plan.loss));
  response.mutable_not_asked()->Assign(plan.not_asked.begin(), plan.not_asked.end());
  response.mutable_steps()->Assign(plan.steps.begin(), plan.steps.end());
  response.set_survivor(std::move(plan.survivor));
  response.set_cluster_id(plan.cluster_id);
  return response;
}

// Whether a port has TLS, and all ports without TLS are closed to other machines.
bool NeedsTls(const std::vector<Url>& ports) {
  return std::ranges::any_of(ports, &Url::has_tls) &&
         std::ranges::all_of(ports, [](const Url& url) { return url.has_tls() || url.IsLocal(); });
}

kvd::v1::MemberSettings SettingsOf(const Config& config) {
  kvd::v1::MemberSettings settings;
  if (config.node.member.discovery) {
    settings.set_join(cluster::ListText(config.node.member.discovery->slots));
  } else if (!config.node.bootstrap.cluster_exists && !config.as_etcd) {
    // As etcd, a tool owns the flags. For example, kubeadm's first machine always lists only
    // itself.
    settings.set_initial_cluster(cluster::ListText(config.node.member.initial_cluster));
  }
  const api::AutoCompaction& compaction = config.services.auto_compaction;
  settings.set_auto_compaction(compaction.period > absl::ZeroDuration() ||
                               compaction.revisions > 0);
  std::vector<Url> ports = config.listen_client_urls;
  for (const Url& url : config.listen_client_http_urls) ports.push_back(url);
  settings.set_client_tls(NeedsTls(ports));
  settings.set_authenticates_clients(NeedsTls(ports) && !config.client_tls.trusted_ca_file.empty());
  settings.set_authenticates_peers(
      config.HasPeerSecret() ||
      (NeedsTls(config.listen_peer_urls) && !config.peer_tls.trusted_ca_file.empty()));
  settings.set_kubernetes_statefulset(config.discovery.statefulset);
  settings.set_kubernetes_node(config.discovery.kubernetes_node);
  return settings;
}

void DescribeProcess(const Node* node, const PortSecurity* security,
                     const kvd::v1::MemberSettings& settings, kvd::v1::MemberStatus& status) {
  *status.mutable_settings() = settings;
  node->DescribeTasks(status);
  for (const std::string& warning : security->warnings()) status.add_warnings(warning);
  const MembershipStatus membership = node->membership_status();
  for (const std::string& warning : membership.warnings) status.add_warnings(warning);
  *status.mutable_disk_health() = DiskHealthOf(*node);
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

// Wraps `done`, so that it gets an error if the node drops the call during its shutdown.
template <typename Response>
Completion<absl::StatusOr<Response>> Answered(api::Done<Response> done) {
  return {std::move(done), Unavailable("the process is stopping")};
}

}  // namespace

kvd::v1::DiskHealth DiskHealthOf(const Node& node) { return node.membership_status().disk; }

std::vector<std::string> WaitsOf(const Node& node) {
  MembershipStatus status = node.membership_status();
  if (!status.waits.empty() && !status.disk.damage().empty()) {
    status.waits.push_back(status.disk.damage() + ". " + status.disk.next_step());
  }
  return std::move(status.waits);
}

api::AdminHandlers MakeAdminHandlers(Node* node, const PortSecurity* security,
                                     const Config& config) {
  std::error_code ignored;
  const cluster::Deployment deployment{
      .name = config.name,
      .data_dir = std::filesystem::absolute(config.data_dir, ignored),
      .discovers = config.discovery.on(),
      .restores = !config.node.restore.from.empty(),
      .statefulset = config.discovery.statefulset,
      .kubernetes_namespace = config.discovery.kubernetes_namespace,
      .helm_chart = config.discovery.helm_chart.empty()
                        ? fmt::format("kvd-{}.tgz", config.node.member.version)
                        : config.discovery.helm_chart};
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
  handlers.plan = [node, deployment](const api::Call& call,
                                     const kvd::v1::RecoverPlanRequest& request,
                                     api::Done<kvd::v1::RecoverPlanResponse> done) {
    auto answer = [node, deployment, caller = Answered(std::move(done))](
                      const cluster::RecoveryFacts& facts) mutable {
      caller.Answer(MakePlan(*node, facts, deployment));
    };
    if (request.processes_size() > 0) return answer(FromWire(request));
    node->GatherFacts(std::min(BackupSurvey::kTimeout, call.timeout / 2), std::move(answer));
  };
  handlers.forget = [node](uint64_t cluster_id, api::Done<kvd::v1::ForgetClusterResponse> done) {
    node->ForgetCluster(cluster_id,
                        [caller = Answered(std::move(done))](const absl::Status& status) mutable {
                          if (status.ok()) return caller.Answer(kvd::v1::ForgetClusterResponse());
                          caller.Answer(status);
                        });
  };
  handlers.describe = std::bind_front(DescribeProcess, node, security, SettingsOf(config));
  return handlers;
}

}  // namespace kv
