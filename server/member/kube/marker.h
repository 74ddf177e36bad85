// Stores the bootstrap marker (cluster::BootstrapMarkerStore) in a ConfigMap: data.clusterId
// (hexadecimal), data.phase ("forming" or "formed") and data.superseded (ids separated by commas).
//
// The Helm chart creates the ConfigMap without these keys, so that applying the chart again does
// not reset them. This class only updates the ConfigMap and never creates it.
#pragma once

#include <string>

#include "server/member/cluster/platform.h"
#include "server/member/kube/api_client.h"

namespace kv::kube {

class ConfigMapMarker final : public cluster::BootstrapMarkerStore {
 public:
  struct Options {
    std::string name_space;
    std::string name;  // The name of the ConfigMap.
    std::string statefulset{};
    std::string data_dir{};
  };
  // `client` must outlive this object.
  ConfigMapMarker(ApiClient* client, Options options);
  void Read(absl::AnyInvocable<void(absl::StatusOr<cluster::BootstrapMarker>) &&> done) override;
  // Like Read, but also sets the marker's `ephemeral` flag if the StatefulSet keeps its data in an
  // emptyDir. The flag stays false if the cluster was originally formed on persistent volumes, or
  // if the StatefulSet cannot be read.
  void ReadForBootstrap(
      absl::AnyInvocable<void(absl::StatusOr<cluster::BootstrapMarker>) &&> done) override;
  void Write(cluster::BootstrapMarker marker,
             absl::AnyInvocable<void(absl::Status) &&> done) override;

 private:
  enum class Storage : uint8_t { kUnknown, kEphemeral, kPersistent };

  // Reads the StatefulSet to find out which kind of volume holds the data.
  void ReadStorage(absl::AnyInvocable<void(Storage) &&> done);
  void Patch(const cluster::BootstrapMarker& marker, Storage storage,
             absl::AnyInvocable<void(absl::Status) &&> done);
  // Converts a response about the ConfigMap to a status, which is OK only for HTTP 200.
  absl::Status Check(const absl::StatusOr<ApiResponse>& answer) const;

  ApiClient* const client_;
  const Options options_;
  const std::string path_;
};

// Whether `statefulset`, in JSON, has no volume claim templates and mounts an emptyDir volume for
// `data_dir`. Returns false whenever that is in doubt.
bool KeepsDataInEmptyDir(const std::string& statefulset, const std::string& data_dir);

}  // namespace kv::kube
