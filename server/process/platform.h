// The connections of a member to its platform, as configured: the sources of the desired number of
// members and of the pod names, and the store of the cluster marker (cluster/platform.h).
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "server/cluster/platform.h"
#include "server/config/config.h"
#include "server/kube/api_client.h"
#include "server/kube/secret.h"
#include "server/runtime/runtime.h"

namespace kv {

class Platform {
 public:
  // Sends no requests yet. Fails if the API server is configured but unknown. `runtime` must
  // outlive the platform.
  static absl::StatusOr<std::unique_ptr<Platform>> Open(
      Runtime* runtime, const Config& config,
      const std::function<std::string(const char* variable)>& environment);
  ~Platform() {
    if (worker_ != nullptr) worker_->Stop();
  }

  // Null: there is no desired number of members.
  cluster::DesiredSource* desired() const { return desired_.get(); }
  // Null: the platform does not name processes.
  cluster::NamesSource* names() const { return names_.get(); }
  // Null: there is no marker.
  cluster::MarkerStore* marker() const { return marker_.get(); }
  // Null: the members do not keep their keys in a Secret.
  kube::Secret* peer_secret() const { return peer_secret_.get(); }
  // Null: the same for the password of root.
  kube::Secret* root_secret() const { return root_secret_.get(); }
  kube::Worker* worker() const { return worker_.get(); }     // Null: not on Kubernetes.
  kube::ApiClient* client() const { return client_.get(); }  // Null: no setting needs it.

 private:
  Platform() = default;

  std::unique_ptr<kube::Worker> worker_;
  std::unique_ptr<kube::ApiClient> client_;
  std::unique_ptr<cluster::DesiredSource> desired_;
  std::unique_ptr<cluster::NamesSource> names_;
  std::unique_ptr<cluster::MarkerStore> marker_;
  std::unique_ptr<kube::Secret> peer_secret_;
  std::unique_ptr<kube::Secret> root_secret_;
};

// Sends the state of this process, READY=1 or STOPPING=1, to systemd, which waits for it if the
// unit has Type=notify. `socket` is the value of NOTIFY_SOCKET; if it is empty, nothing is sent.
// May block. Logs a failure.
void NotifySystemd(const std::string& socket, std::string_view state);

}  // namespace kv
