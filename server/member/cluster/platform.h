// Interfaces to the platform that runs the processes: how many members are wanted, which processes
// exist, and a marker that remembers the cluster when all disks are lost.
//
// server/member/kube implements them for Kubernetes, tests/sim for the simulation. A call returns
// at once. `done` is called once, from any thread, within the implementation's own time limit, and
// never after the object is destroyed.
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

// The number of members that are wanted.
struct DesiredCount {
  enum class Kind {
    kUnknown,  // The read has failed, and `reason` says why. Callers must change nothing.
    kDenied,   // The platform refuses access (401, 403). Before the first successful read this is a
               // misconfiguration, later perhaps an uninstall. `reason` has details.
    kCount,   // The slots from `first` on are wanted. A count of 0 suspends, but removes no member.
    kEnding,  // The platform deletes all members, or has done so.
  };
  Kind kind = Kind::kUnknown;
  uint64_t count = 0;
  uint64_t first = 0;
  std::string reason{};
  // Not empty if the platform's update cannot continue, because no process is ready. It is the
  // command that replaces the remaining old processes.
  std::string finish_update{};
  // Whether `slot` is in [first, first + count). Requires `kind == kCount`.
  bool Wants(uint64_t slot) const { return slot >= first && slot - first < count; }
  friend bool operator==(const DesiredCount&, const DesiredCount&) = default;
};

class DesiredSource {
 public:
  virtual ~DesiredSource() = default;
  virtual void Read(absl::AnyInvocable<void(DesiredCount) &&> done) = 0;
};

// The names of the slots that have a process now, wanted or not.
class NamesSource {
 public:
  virtual ~NamesSource() = default;
  virtual void Read(absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) = 0;
};

// Calls source->Read. If `source` is null, `done` gets an error at once.
template <typename Done>
void ReadNames(NamesSource* source, Done done) {
  if (source != nullptr) return source->Read(std::move(done));
  done(absl::UnavailableError("the peers have no DNS service"));
}

// Records which cluster the pods belong to. It is stored outside their volumes to outlive them.
struct Marker {
  enum class Phase {
    kNone,     // The marker names no cluster.
    kForming,  // Founders have promised a cluster. Another one may still replace it.
    kFormed,   // The cluster has committed an entry. If all disks are blank now, data is lost.
  };
  Phase phase = Phase::kNone;
  uint64_t cluster_id = 0;  // 0 if the phase is kNone.
  std::string version;      // The resource version. A write fails if it has changed.
  // Clusters that were formed here and then given up for another one, the newest last. A member
  // that still has their data must stop.
  std::vector<uint64_t> superseded{};
  // The platform has confirmed that it deletes each pod's data together with the pod, so no volume
  // of a lost cluster can turn up again. Not stored; only ReadForBootstrap sets it.
  bool ephemeral = false;
  friend bool operator==(const Marker&, const Marker&) = default;

  bool Supersedes(uint64_t cluster) const {
    return std::ranges::find(superseded, cluster) != superseded.end();
  }
  // Returns a marker that names the cluster `next`, which may be 0. If the current marker names
  // another formed cluster, the result lists that cluster as superseded.
  Marker Naming(uint64_t next, Phase next_phase) const {
    constexpr size_t kRemembered = 16;
    Marker marker{
        .phase = next_phase, .cluster_id = next, .version = version, .superseded = superseded};
    if (phase == Phase::kFormed && cluster_id != next) marker.superseded.push_back(cluster_id);
    std::erase(marker.superseded, next);
    if (marker.superseded.size() > kRemembered) marker.superseded.erase(marker.superseded.begin());
    return marker;
  }
};

class MarkerStore {
 public:
  virtual ~MarkerStore() = default;
  virtual void Read(absl::AnyInvocable<void(absl::StatusOr<Marker>) &&> done) = 0;
  // Like Read, but also determines Marker::ephemeral, which may take another request.
  virtual void ReadForBootstrap(absl::AnyInvocable<void(absl::StatusOr<Marker>) &&> done) {
    Read(std::move(done));
  }
  // Writes the marker, or fails with ABORTED if the stored version is no longer `marker.version`.
  // After any other error the outcome is unknown, so the caller must read again.
  virtual void Write(Marker marker, absl::AnyInvocable<void(absl::Status) &&> done) = 0;
};

}  // namespace kv::cluster
