// A member's access to Kubernetes: the desired member count, the pod names, the Secrets, and the
// bootstrap marker, which records that the cluster exists (server/member/cluster/platform.h).
#pragma once

#include <memory>
#include <string_view>

#include "absl/status/status.h"
#include "base/runtime/runtime.h"
#include "server/app/config/config.h"
#include "server/member/cluster/platform.h"
#include "server/member/kube/api_client.h"
#include "server/member/kube/marker.h"
#include "server/member/kube/secret.h"

namespace kv {

// Outside Kubernetes, all pointers are null. On Kubernetes, those that no setting needs are null.
struct Platform {
  // Does not contact the API server. `runtime` must outlive the platform.
  Platform(Runtime* runtime, const Config& config);
  ~Platform() { worker.Stop(); }

  absl::Status status;  // An error if the API server is needed, but its address is unknown.
  kube::Worker worker;
  std::unique_ptr<kube::ApiClient> client;
  std::unique_ptr<cluster::DesiredCountSource> desired;
  std::unique_ptr<cluster::PodNameSource> names;
  std::unique_ptr<kube::ConfigMapMarker> marker;
  std::unique_ptr<kube::Secret> peer_secret;  // The keys that authenticate peers.
  std::unique_ptr<kube::Secret> root_secret;  // The root password.
  std::unique_ptr<kube::Secret> ca_secret;    // The CA of the client ports.
};

// Sends READY=1 or STOPPING=1 to systemd, for units with Type=notify. Does nothing unless
// NOTIFY_SOCKET is set. May block. Failures are logged.
void NotifySystemd(std::string_view state);

}  // namespace kv
