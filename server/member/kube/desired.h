// Sources of the desired number of members (cluster::DesiredCountSource): the StatefulSet, or a
// file.
#pragma once

#include <string>
#include <string_view>
#include <utility>

#include "server/member/cluster/platform.h"
#include "server/member/kube/api_client.h"
#include "server/member/kube/worker.h"

namespace kv::kube {

// Reads spec.replicas and the first ordinal of a StatefulSet, and whether it is being deleted.
class StatefulSetReplicas final : public cluster::DesiredCountSource {
 public:
  // `client` must outlive this object.
  StatefulSetReplicas(ApiClient* client, std::string_view name_space, std::string_view name);
  void Read(absl::AnyInvocable<void(cluster::DesiredCount) &&> done) override;

 private:
  ApiClient* const client_;
  const std::string path_;
};

// Interprets the API server's response to a request for a StatefulSet. Pure.
cluster::DesiredCount ReadStatefulSet(const absl::StatusOr<ApiResponse>& answer);

// Reads a file that contains one number, for example from a mounted ConfigMap.
class ReplicasFile final : public cluster::DesiredCountSource {
 public:
  ReplicasFile(Runtime* runtime, std::string path) : path_(std::move(path)), worker_(runtime) {}
  void Read(absl::AnyInvocable<void(cluster::DesiredCount) &&> done) override;

 private:
  const std::string path_;
  Worker worker_;  // A separate worker reads the file even while the API server hangs.
};

}  // namespace kv::kube
