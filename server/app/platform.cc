#include "server/app/platform.h"

#include <fmt/format.h>
#include <spdlog/spdlog.h>
#include <sys/socket.h>
#include <sys/un.h>

#include <cerrno>
#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <utility>

#include "base/descriptor.h"
#include "base/status.h"
#include "server/member/kube/desired.h"
#include "server/member/kube/service_names.h"

namespace kv {
namespace {

std::string Environment(const char* variable) {
  const char* value = std::getenv(variable);
  return value == nullptr ? "" : value;
}

}  // namespace

Platform::Platform(Runtime* runtime, const Config& config) : worker(runtime) {
  const DiscoveryConfig& discovery = config.discovery;
  if (discovery.statefulset.empty()) return;
  const bool needs_api_server =
      discovery.desired_from == DiscoveryConfig::DesiredFrom::kApiServer || discovery.marker ||
      !discovery.peer_secret_name.empty() || !discovery.auth_secret_name.empty() ||
      !discovery.ca_secret_name.empty() || !config.services.auth.kubernetes_audience.empty();
  if (needs_api_server) {
    absl::StatusOr<kube::ApiClientOptions> options = kube::InClusterOptions(Environment);
    if (!options.ok()) {
      status = MakeStatus(options.status().code(),
                          "--kubernetes-statefulset={}: {}; to run without the API server, set "
                          "--desired-replicas-source=file and --bootstrap-marker=none",
                          discovery.statefulset, Message(options.status()));
      return;
    }
    client = std::make_unique<kube::ApiClient>(&worker, *std::move(options));
  }
  const std::string& name_space = discovery.kubernetes_namespace;
  if (discovery.desired_from == DiscoveryConfig::DesiredFrom::kApiServer) {
    desired = std::make_unique<kube::StatefulSetReplicas>(client.get(), name_space,
                                                          discovery.statefulset);
  } else {
    desired = std::make_unique<kube::ReplicasFile>(runtime, discovery.desired_file);
  }
  // Pods are found through the SRV record of the port that the Helm chart names "peer".
  names = std::make_unique<kube::ServiceNames>(
      runtime, &worker,
      kube::ServiceNamesOptions{
          .record = fmt::format("_peer._tcp.{}.{}.svc", discovery.peer_service, name_space)});
  if (discovery.marker) {
    marker = std::make_unique<kube::ConfigMapMarker>(
        client.get(), kube::ConfigMapMarker::Options{
                          .name_space = name_space,
                          .name = discovery.MarkerName(),
                          .statefulset = discovery.statefulset,
                          .data_dir = config.data_dir,
                          .has_root_password = !config.services.auth.root_password_file.empty(),
                          .default_auth = discovery.auth_new_clusters_only,
                          .restores = !config.node.restore.from.empty()});
  }
  const auto secret = [&](const std::string& name) {
    return name.empty() ? nullptr : std::make_unique<kube::Secret>(client.get(), name_space, name);
  };
  peer_secret = secret(discovery.peer_secret_name);
  root_secret = secret(discovery.auth_secret_name);
  ca_secret = secret(discovery.ca_secret_name);
}

void NotifySystemd(std::string_view state) {
  const std::string socket = Environment("NOTIFY_SOCKET");
  if (socket.empty()) return;
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  const size_t length = socket.copy(address.sun_path, sizeof address.sun_path);
  // A leading '@' denotes Linux's abstract socket namespace, whose names start with a zero byte.
  if (address.sun_path[0] == '@') address.sun_path[0] = '\0';
  const Descriptor sender(::socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  if (sendto(sender.get(), state.data(), state.size(), MSG_NOSIGNAL,
             reinterpret_cast<const sockaddr*>(&address),
             static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + length)) < 0) {
    spdlog::warn("cannot send {} to systemd at NOTIFY_SOCKET={}: {}", state, socket,
                 std::strerror(errno));
  }
}

}  // namespace kv
