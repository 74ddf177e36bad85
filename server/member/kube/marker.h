// Stores the bootstrap marker (cluster::BootstrapMarkerStore) in a ConfigMap: data.clusterId
// (hexadecimal), data.phase ("forming" or "formed") and data.superseded (ids separated by commas).
//
// data.defaultAuthCluster is the ID of the cluster that gets authentication by default
// (server/app/default_auth.h). The write that announces the very first cluster, or one that an
// operator restores, sets it, so no crash can separate the two. Every cluster that replaces that
// one inherits it. Because it holds an ID, it doesn't carry over to a cluster that was created
// without a root password or by an older kvd.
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
    // These three decide when Write sets data.defaultAuthCluster.
    bool has_root_password = false;  // --auth-root-password-file
    bool default_auth = false;       // --auth-new-clusters-only
    bool restores = false;           // --restore-from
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

  // Whether data.defaultAuthCluster names the cluster.
  void HasDefaultAuth(uint64_t cluster_id, absl::AnyInvocable<void(absl::StatusOr<bool>) &&> done);
  // Makes HasDefaultAuth return `on`, unless the marker belongs to another cluster.
  void SetDefaultAuth(uint64_t cluster_id, bool on, absl::AnyInvocable<void(absl::Status) &&> done);

 private:
  enum class Storage : uint8_t { kUnknown, kEphemeral, kPersistent };
  struct Stored {
    cluster::BootstrapMarker marker;
    uint64_t default_auth_cluster = 0;
  };

  void ReadStored(absl::AnyInvocable<void(absl::StatusOr<Stored>) &&> done);
  // Writes the marker. If `default_auth` is set, the same write gives its cluster that default.
  void WriteWith(cluster::BootstrapMarker marker, bool default_auth,
                 absl::AnyInvocable<void(absl::Status) &&> done);
  // Reads the StatefulSet to find out which kind of volume holds the data.
  void ReadStorage(absl::AnyInvocable<void(Storage) &&> done);
  void Patch(const cluster::BootstrapMarker& marker, Storage storage, bool default_auth,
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
