// Interfaces to the platform that runs the processes: how many members are wanted, which processes
// exist, and a marker that remembers the cluster when all disks are lost.
//
// server/kube implements them for Kubernetes, tests/sim for the simulation. A call returns at once.
// `done` is called once, from any thread, within the implementation's own time limit, and never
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

// The number of members that are wanted.
struct DesiredCount {
  enum class Kind {
    kUnknown,  // Could not be read now; `reason` says why. Change nothing.
    kDenied,   // The platform refuses access (401, 403). Before the first successful read this is a
               // misconfiguration, later perhaps an uninstall. `reason` has details.
    kCount,    // `count` members: slots `first` to `first + count - 1`. 0: suspended, keep members.
    kEnding,   // The platform deletes all members, or has done so.
  };
  Kind kind = Kind::kUnknown;
  uint64_t count = 0;
  uint64_t first = 0;
  std::string reason{};
  // Only if kind is kCount.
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

// As NamesSource::Read. If `source` is null, `done` gets an error at once.
template <typename Done>
void ReadNames(NamesSource* source, Done done) {
  if (source != nullptr) return source->Read(std::move(done));
  done(absl::UnavailableError("the peers have no DNS service"));
}

// The cluster that the slots belong to. It is kept outside their volumes, so it survives their
// loss.
struct Marker {
  enum class Phase {
    kNone,     // Never written.
    kForming,  // Founders have promised a cluster. Another one may still replace it.
    kFormed,   // A quorum of the cluster has committed. If all disks are blank now, data is lost.
  };
  Phase phase = Phase::kNone;
  uint64_t cluster_id = 0;  // Unless kNone.
  std::string version;      // Of the stored object. A write must return it.
  // Clusters that were formed here and then given up for another one, the newest last. A member
  // that still has their data must stop.
  std::vector<uint64_t> superseded{};
  friend bool operator==(const Marker&, const Marker&) = default;

  bool Supersedes(uint64_t cluster) const {
    return std::ranges::find(superseded, cluster) != superseded.end();
  }
  // The marker to write next, for cluster `next` (0: none). If this one names another formed
  // cluster, that cluster is given up.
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
  // Writes the marker if the stored object still has `marker.version`. kAborted: it has another
  // one. After any other error the result is unknown: read again.
  virtual void Write(Marker marker, absl::AnyInvocable<void(absl::Status) &&> done) = 0;
};

}  // namespace kv::cluster
