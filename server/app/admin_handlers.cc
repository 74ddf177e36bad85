#include "server/app/admin_handlers.h"

#include <fmt/format.h>

#include <algorithm>
#include <filesystem>
#include <functional>
#include <utility>

#include "absl/strings/str_replace.h"
#include "absl/time/clock.h"
#include "base/runtime/completion.h"
#include "base/status.h"
#include "base/text.h"
#include "server/member/cluster/hello.h"
#include "server/member/cluster/recovery_facts.h"
#include "storage/disk/disk_watch.h"
#include "storage/objects/object_store.h"

namespace kv {
namespace {

// Returns this process's status for the Admin service, including details that it doesn't send to
// its peers.
kvd::v1::NodeStatusResponse OwnNodeStatus(const Node& node,
                                          const cluster::NodeStatus& node_status) {
  kvd::v1::NodeStatusResponse response = cluster::ToApi(node_status);
  response.clear_recovery();
  const MembershipStatus membership = node.membership_status();
  response.set_state(cluster::ToApi(membership.state));
  for (const std::string& wait : WaitReasons(node)) response.add_waits(wait);
  response.mutable_warnings()->Assign(membership.warnings.begin(), membership.warnings.end());
  return response;
}

kvd::v1::RecoveryFactsResponse::Deployment DeploymentOf(const Config& config) {
  std::error_code ignored;
  kvd::v1::RecoveryFactsResponse::Deployment deployment;
  deployment.set_data_dir(std::filesystem::absolute(config.data_dir, ignored).string());
  deployment.set_discovers(config.discovery.on());
  deployment.set_restores(!config.node.restore.from.empty());
  deployment.set_kubernetes_statefulset(config.discovery.statefulset);
  deployment.set_kubernetes_namespace(config.discovery.kubernetes_namespace);
  deployment.set_helm_chart(config.discovery.helm_chart);
  return deployment;
}

// Whether at least one port uses TLS and no plaintext port is reachable from other hosts.
bool NeedsTls(const std::vector<Url>& ports) {
  return std::ranges::any_of(ports, &Url::has_tls) &&
         std::ranges::all_of(ports, [](const Url& url) { return url.has_tls() || url.IsLocal(); });
}

kvd::v1::MemberSettings SettingsOf(const Config& config) {
  kvd::v1::MemberSettings settings;
  if (config.node.member.discovery) {
    settings.set_join(cluster::ListText(config.node.member.discovery->join_list));
  } else if (!config.node.bootstrap.cluster_exists && !config.as_etcd) {
    // Don't report --initial-cluster when the binary is invoked as `etcd`. A deployment tool then
    // manages the flags, and the lists may differ: kubeadm's first node lists only itself.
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

// Returns the warning for a running member that has --restore-from, or nothing. The flag is either
// left over from a restore, or was set in the hope of overwriting the data. The URL isn't quoted,
// because the console shows warnings to everybody.
std::string UnusedRestoreWarning(const Config& config) {
  if (config.node.restore.from.empty()) return "";
  const bool in_pod = !config.discovery.statefulset.empty();
  return fmt::format(
      "{} have no effect on a cluster that already has data. If the restore is done, remove them. "
      "To replace the data with a backup, see docs/operate/{}",
      in_pod ? "the --restore-* flags (restore values in the Helm chart)" : "the --restore-* flags",
      in_pod ? "kubernetes-recovery.md#undo-a-bad-write" : "backup.md#restore-the-cluster");
}

void DescribeProcess(Node* node, const PortSecurity* security,
                     const kvd::v1::MemberSettings& settings, const std::string& restore_warning,
                     kvd::v1::MemberStatus& status) {
  *status.mutable_settings() = settings;
  if (!restore_warning.empty()) status.add_warnings(restore_warning);
  node->DescribeTasks(status);
  status.set_weak_peer_port(security->WhyPeerPortIsWeaker(node->store().users()->enabled));
  for (const std::string& warning : security->warnings()) {
    if (warning == status.weak_peer_port()) continue;
    if (security->RevealsWeakness(warning)) status.add_private_warnings(status.warnings_size());
    status.add_warnings(warning);
  }
  const MembershipStatus membership = node->membership_status();
  for (const std::string& warning : membership.warnings) status.add_warnings(warning);
  *status.mutable_disk_health() = membership.disk;
  if (const auto hang = FindDiskHang()) {
    status.set_disk_hang_warning(status.warnings_size());
    status.add_warnings("slow disk: " + hang->text + "; check the disk");
  }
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
Completion<absl::StatusOr<Response>> GuaranteeAnswer(api::Done<Response> done) {
  return {std::move(done), Unavailable("the process is stopping")};
}

// Adds the cluster that the bootstrap marker names to `response`, and answers with it.
void AnswerWithMarkedCluster(cluster::BootstrapMarkerStore* store,
                             kvd::v1::RecoveryFactsResponse response,
                             Completion<absl::StatusOr<kvd::v1::RecoveryFactsResponse>> caller) {
  using cluster::BootstrapMarker;
  auto answer = [response = std::move(response), caller = std::move(caller)](
                    const absl::StatusOr<BootstrapMarker>& marker) mutable {
    if (marker.ok()) {
      const bool formed = marker->phase == BootstrapMarker::Phase::kFormed;
      response.set_marked_cluster_id(formed ? marker->cluster_id : 0);
    }
    caller.Answer(std::move(response));
  };
  if (store == nullptr) return answer(BootstrapMarker());
  store->Read(std::move(answer));
}

}  // namespace

std::vector<std::string> WaitReasons(const Node& node) {
  MembershipStatus status = node.membership_status();
  if (!status.waits.empty() && !status.disk.damage().empty()) {
    status.waits.push_back(status.disk.damage() + ". " + status.disk.next_step());
  }
  return std::move(status.waits);
}

std::string WithoutBackupUrl(const Config& config, std::string text) {
  for (const std::string& url : {config.backup.url, config.node.restore.from}) {
    if (!IsObjectStoreUrl(url)) continue;
    const std::string location(WithoutTrailingSlashes(url.substr(0, url.find('?'))));
    text = absl::StrReplaceAll(text, {{url, "BACKUP_URL"}, {location, "BACKUP_URL"}});
  }
  return text;
}

api::AdminHandlers ForAnonymousCallers(const Config& config, api::AdminHandlers handlers) {
  if (!config.RequiresUsers()) return handlers;
  handlers.node_status = [&config, read = std::move(handlers.node_status)](
                             api::Done<kvd::v1::NodeStatusResponse> done) {
    read([&config,
          done = std::move(done)](absl::StatusOr<kvd::v1::NodeStatusResponse> status) mutable {
      if (status.ok()) {
        status->clear_warnings();
        for (std::string& wait : *status->mutable_waits()) wait = WithoutBackupUrl(config, wait);
      }
      std::move(done)(std::move(status));
    });
  };
  return handlers;
}

api::AdminHandlers MakeAdminHandlers(Node* node, const PortSecurity* security,
                                     cluster::BootstrapMarkerStore* marker, const Config& config) {
  api::AdminHandlers handlers;
  handlers.node_status = [node, security](api::Done<kvd::v1::NodeStatusResponse> done) {
    node->ReadNodeStatus([node, security, caller = GuaranteeAnswer(std::move(done))](
                             const cluster::NodeStatus& node_status) mutable {
      kvd::v1::NodeStatusResponse response = OwnNodeStatus(*node, node_status);
      for (const std::string& warning : security->warnings()) response.add_warnings(warning);
      if (node->has_store()) response.set_stalled(node->store().health() == raft::Health::kStalled);
      response.set_has_peer_secret(security->peer() != nullptr && security->peer()->has_secret());
      caller.Answer(std::move(response));
    });
  };
  handlers.recovery_facts = [node, marker, deployment = DeploymentOf(config)](
                                const api::Call& call,
                                api::Done<kvd::v1::RecoveryFactsResponse> done) {
    auto answer = [node, marker, deployment, caller = GuaranteeAnswer(std::move(done))](
                      const cluster::RecoveryFacts& facts) mutable {
      kvd::v1::RecoveryFactsResponse response = cluster::ToApi(facts);
      *response.mutable_self() = OwnNodeStatus(*node, *facts.processes.front().node_status);
      *response.mutable_deployment() = deployment;
      AnswerWithMarkedCluster(marker, std::move(response), std::move(caller));
    };
    // Spend at most half of the call's timeout on reading the backup.
    node->GatherFacts(std::min(BackupSurvey::kTimeout, call.timeout / 2), std::move(answer));
  };
  handlers.forget = [node](uint64_t cluster_id, api::Done<kvd::v1::ForgetClusterResponse> done) {
    node->ForgetCluster(cluster_id, [caller = GuaranteeAnswer(std::move(done))](
                                        const absl::Status& status) mutable {
      if (status.ok()) return caller.Answer(kvd::v1::ForgetClusterResponse());
      caller.Answer(status);
    });
  };
  handlers.why_joins_bypass_auth = [security] {
    return security->WhyPeerPortIsWeaker(/*auth_enabled=*/true);
  };
  handlers.describe = std::bind_front(DescribeProcess, node, security, SettingsOf(config),
                                      UnusedRestoreWarning(config));
  return handlers;
}

}  // namespace kv
