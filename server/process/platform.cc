#include "server/process/platform.h"

#include <fmt/format.h>
#include <spdlog/spdlog.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <cstddef>
#include <cstring>
#include <utility>

#include "base/status.h"
#include "server/kube/desired.h"
#include "server/kube/marker.h"
#include "server/kube/service_names.h"

namespace kv {

absl::StatusOr<std::unique_ptr<Platform>> Platform::Open(
    Runtime* runtime, const Config& config,
    const std::function<std::string(const char* variable)>& environment) {
  const DiscoveryConfig& discovery = config.discovery;
  std::unique_ptr<Platform> platform(new Platform);
  if (discovery.statefulset.empty()) return platform;
  platform->worker_ = std::make_unique<kube::Worker>(runtime);
  kube::Worker* const worker = platform->worker();
  const bool asks_server = discovery.desired_from == DiscoveryConfig::DesiredFrom::kApiServer ||
                           discovery.marker || !discovery.peer_secret_name.empty() ||
                           !discovery.auth_secret_name.empty() ||
                           !config.services.auth.kubernetes_audience.empty();
  if (asks_server) {
    absl::StatusOr<kube::ApiClientOptions> options = kube::InPod(environment);
    if (!options.ok()) {
      return MakeStatus(options.status().code(),
                        "--kubernetes-statefulset={}: {}; to run without the API server, set "
                        "--desired-replicas-source=file and --bootstrap-marker=none",
                        discovery.statefulset, Message(options.status()));
    }
    platform->client_ = std::make_unique<kube::ApiClient>(worker, *std::move(options));
  }
  const std::string& name_space = discovery.kubernetes_namespace;
  if (discovery.desired_from == DiscoveryConfig::DesiredFrom::kApiServer) {
    platform->desired_ = std::make_unique<kube::StatefulSetReplicas>(
        platform->client_.get(), name_space, discovery.statefulset);
  } else {
    platform->desired_ = std::make_unique<kube::ReplicasFile>(worker, discovery.desired_file);
  }
  // The Helm chart names the port "peer".
  platform->names_ = std::make_unique<kube::ServiceNames>(
      runtime, worker,
      kube::ServiceNamesOptions{
          .record = fmt::format("_peer._tcp.{}.{}.svc", discovery.peer_service, name_space)});
  if (discovery.marker) {
    platform->marker_ = std::make_unique<kube::ConfigMapMarker>(platform->client_.get(), name_space,
                                                                discovery.marker_name);
  }
  const auto secret = [&](const std::string& name) {
    return name.empty() ? nullptr
                        : std::make_unique<kube::Secret>(platform->client_.get(), name_space, name);
  };
  platform->peer_secret_ = secret(discovery.peer_secret_name);
  platform->root_secret_ = secret(discovery.auth_secret_name);
  return platform;
}

void NotifySystemd(const std::string& socket, std::string_view state) {
  if (socket.empty()) return;
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  const size_t length = socket.copy(address.sun_path, sizeof address.sun_path);
  if (address.sun_path[0] == '@') address.sun_path[0] = '\0';  // An abstract socket.
  const int sender = ::socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (sendto(sender, state.data(), state.size(), MSG_NOSIGNAL,
             reinterpret_cast<const sockaddr*>(&address),
             static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + length)) < 0) {
    spdlog::warn("cannot send {} to systemd at NOTIFY_SOCKET={}: {}", state, socket,
                 std::strerror(errno));
  }
  if (sender >= 0) close(sender);
}

}  // namespace kv
