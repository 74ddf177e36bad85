// The platform of a simulated cluster, in place of Kubernetes (server/member/cluster/platform.h).
// It tells members how many of them are wanted and which pods exist, and stores the cluster marker.
// Members reach each of these over an unreliable network: answers can be late or lost, and a write
// to the marker can succeed but report an error.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "server/member/cluster/platform.h"
#include "tests/sim/scheduler.h"

namespace kv::sim {

class SimPlatform {
 public:
  explicit SimPlatform(Scheduler* scheduler)
      : scheduler_(scheduler), desired_(this), names_(this), marker_(this) {}
  SimPlatform(const SimPlatform&) = delete;
  SimPlatform& operator=(const SimPlatform&) = delete;

  cluster::DesiredCountSource* desired() { return &desired_; }
  cluster::PodNameSource* names() { return &names_; }
  cluster::BootstrapMarkerStore* marker() { return &marker_; }

  // Sets what the platform answers from now on.
  void SetDesired(cluster::DesiredCount count);
  void SetCount(uint64_t count);
  // The smallest count that was in force at any time since `then`.
  uint64_t LeastCountSince(Time then) const;

  // Returns the names of all pods. Empty: the platform cannot tell.
  std::function<std::vector<std::string>()> pod_names;
  const cluster::BootstrapMarker& stored_marker() const { return stored_; }
  bool unreliable = false;      // Answers are late or lost.
  bool marker_is_down = false;  // The marker cannot be read or written.

 private:
  struct Desired final : cluster::DesiredCountSource {
    explicit Desired(SimPlatform* owner) : platform(owner) {}
    void Read(absl::AnyInvocable<void(cluster::DesiredCount) &&> done) override;
    SimPlatform* const platform;
  };
  struct Names final : cluster::PodNameSource {
    explicit Names(SimPlatform* owner) : platform(owner) {}
    void Read(absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) override;
    SimPlatform* const platform;
  };
  struct Markers final : cluster::BootstrapMarkerStore {
    explicit Markers(SimPlatform* owner) : platform(owner) {}
    void Read(absl::AnyInvocable<void(absl::StatusOr<cluster::BootstrapMarker>) &&> done) override;
    void Write(cluster::BootstrapMarker marker,
               absl::AnyInvocable<void(absl::Status) &&> done) override;
    SimPlatform* const platform;
  };

  bool Fails() { return unreliable && scheduler_->Permille(200); }
  Time Delay();
  // Runs a request or a response after a random delay.
  void Later(Loop::Task ask) { scheduler_->After(Delay(), std::move(ask)); }

  Scheduler* const scheduler_;
  cluster::DesiredCount says_;
  std::vector<std::pair<Time, uint64_t>> said_;  // All counts, with the time since when they held.
  cluster::BootstrapMarker stored_{
      .phase = cluster::BootstrapMarker::Phase::kNone, .cluster_id = 0, .version = "0"};
  int version_ = 0;
  Desired desired_;
  Names names_;
  Markers marker_;
};

}  // namespace kv::sim
