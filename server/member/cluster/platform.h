// Interfaces to the platform that runs the processes. It provides the desired member count, the
// names of the existing pods, and the bootstrap marker, which survives the loss of all disks.
//
// server/member/kube implements them for Kubernetes, and tests/sim for the simulation. Calls never
// block. `done` is called once, on any thread, within the implementation's own timeout, and never
// after the object is destroyed.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace kv::cluster {

// The desired number of members, such as a StatefulSet's replica count.
struct DesiredCount {
  enum class Kind {
    kUnknown,  // The read has failed, and `reason` says why. Callers must change nothing.
    kDenied,   // Access was denied (401, 403), because of a misconfiguration or an uninstall.
    // `count` members are desired, with ordinals starting at `first`. A count of 0 suspends the
    // cluster but removes no members.
    kCount,
    kEnding,  // The platform is deleting all members, or has done so.
  };
  Kind kind = Kind::kUnknown;
  uint64_t count = 0;
  uint64_t first = 0;
  std::string reason{};
  // If a rolling update is stuck because no pod is ready, this is the kubectl command that replaces
  // the remaining old pods.
  std::string finish_update{};
  // Whether `ordinal` is in [first, first + count). Requires `kind == kCount`.
  bool Wants(uint64_t ordinal) const { return ordinal >= first && ordinal - first < count; }
  friend bool operator==(const DesiredCount&, const DesiredCount&) = default;
};

class DesiredCountSource {
 public:
  virtual ~DesiredCountSource() = default;
  virtual void Read(absl::AnyInvocable<void(DesiredCount) &&> done) = 0;
};

// Lists the pods that currently exist, including those beyond the desired count.
class PodNameSource {
 public:
  virtual ~PodNameSource() = default;
  virtual void Read(absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) = 0;
};

// Calls source->Read. If `source` is null, `done` gets an error at once.
template <typename Done>
void ReadNames(PodNameSource* source, Done done) {
  if (source != nullptr) return source->Read(std::move(done));
  done(absl::UnavailableError("the peers have no DNS service"));
}

// Records which cluster the pods belong to. It is stored outside their volumes to outlive them.
struct BootstrapMarker {
  enum class Phase {
    kNone,     // The marker names no cluster.
    kForming,  // A cluster is being bootstrapped. Another one may still replace it.
    kFormed,   // The cluster has committed an entry, so empty disks now mean data loss.
  };
  Phase phase = Phase::kNone;
  uint64_t cluster_id = 0;  // 0 if the phase is kNone.
  std::string version;      // The resource version. A write fails if it has changed.
  // The clusters that this marker named earlier and that were since replaced, oldest first. A
  // member that still belongs to one of them must stop.
  std::vector<uint64_t> superseded{};
  // True if the platform deletes each pod's data together with the pod, so that no volume of a lost
  // cluster can reappear. This field is not stored in the marker; only ReadForBootstrap sets it.
  bool ephemeral = false;
  friend bool operator==(const BootstrapMarker&, const BootstrapMarker&) = default;

  bool Supersedes(uint64_t cluster) const {
    return std::ranges::find(superseded, cluster) != superseded.end();
  }
  // Returns a marker that names the cluster `next`, which may be 0. If the current marker names
  // another formed cluster, the result lists that cluster as superseded.
  BootstrapMarker Naming(uint64_t next, Phase next_phase) const {
    constexpr size_t kRemembered = 16;
    BootstrapMarker marker{
        .phase = next_phase, .cluster_id = next, .version = version, .superseded = superseded};
    if (phase == Phase::kFormed && cluster_id != next) marker.superseded.push_back(cluster_id);
    std::erase(marker.superseded, next);
    if (marker.superseded.size() > kRemembered) marker.superseded.erase(marker.superseded.begin());
    return marker;
  }
};

class BootstrapMarkerStore {
 public:
  virtual ~BootstrapMarkerStore() = default;
  virtual void Read(absl::AnyInvocable<void(absl::StatusOr<BootstrapMarker>) &&> done) = 0;
  // Like Read, but also determines BootstrapMarker::ephemeral, which may take another request.
  virtual void ReadForBootstrap(absl::AnyInvocable<void(absl::StatusOr<BootstrapMarker>) &&> done) {
    Read(std::move(done));
  }
  // Writes the marker, or fails with ABORTED if the stored version is no longer `marker.version`.
  // After any other error the outcome is unknown, so the caller must read again.
  virtual void Write(BootstrapMarker marker, absl::AnyInvocable<void(absl::Status) &&> done) = 0;
};

}  // namespace kv::cluster
