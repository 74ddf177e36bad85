// Stores the cluster marker (cluster::MarkerStore) in a ConfigMap: data.clusterId (hexadecimal),
// data.phase ("forming" or "formed") and data.superseded (ids separated by commas).
//
// The Helm chart creates the ConfigMap without these keys, so that applying the chart again does
// not reset them. This class only updates the ConfigMap and never creates it.
#pragma once

#include <string>
#include <string_view>

#include "server/cluster/platform.h"
#include "server/kube/api_client.h"

namespace kv::kube {

class ConfigMapMarker final : public cluster::MarkerStore {
 public:
  // `client` must outlive this object.
  ConfigMapMarker(ApiClient* client, std::string_view name_space, std::string_view name);
  void Read(absl::AnyInvocable<void(absl::StatusOr<cluster::Marker>) &&> done) override;
  void Write(cluster::Marker marker, absl::AnyInvocable<void(absl::Status) &&> done) override;

 private:
  absl::Status Check(const absl::StatusOr<ApiAnswer>& answer) const;  // OK for HTTP 200.

  ApiClient* const client_;
  const std::string namespace_;
  const std::string name_;
  const std::string path_;
};

}  // namespace kv::kube
