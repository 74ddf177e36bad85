// A platform (server/member/cluster/platform.h) with values that the test sets. It answers at once.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "server/member/cluster/platform.h"

namespace kv::test {

class FakeDesired final : public cluster::DesiredCountSource {
 public:
  explicit FakeDesired(uint64_t count) { Set(count); }
  void Set(uint64_t count) {
    count_.kind = cluster::DesiredCount::Kind::kCount;
    count_.count = count;
  }
  void Read(absl::AnyInvocable<void(cluster::DesiredCount) &&> done) override {
    std::move(done)(count_);
  }

 private:
  cluster::DesiredCount count_;
};

// Every process whose name is known.
class FakeNames final : public cluster::PodNameSource {
 public:
  explicit FakeNames(std::vector<std::string> names) : names_(std::move(names)) {}
  void Read(absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) override {
    std::move(done)(names_);
  }

 private:
  const std::vector<std::string> names_;
};

class FakeMarker final : public cluster::BootstrapMarkerStore {
 public:
  bool down = false;

  const cluster::BootstrapMarker& marker() const { return marker_; }
  void Set(cluster::BootstrapMarker::Phase phase, uint64_t cluster_id) {
    marker_ = {.phase = phase, .cluster_id = cluster_id, .version = std::to_string(++version_)};
  }
  void Read(absl::AnyInvocable<void(absl::StatusOr<cluster::BootstrapMarker>) &&> done) override {
    if (down) return std::move(done)(Down());
    std::move(done)(marker_);
  }
  void Write(cluster::BootstrapMarker marker,
             absl::AnyInvocable<void(absl::Status) &&> done) override {
    if (down) return std::move(done)(Down());
    if (marker.version != marker_.version) return std::move(done)(absl::AbortedError("changed"));
    marker.version = std::to_string(++version_);
    marker_ = std::move(marker);
    std::move(done)(absl::OkStatus());
  }

 private:
  static absl::Status Down() {
    return MakeStatus(absl::StatusCode::kUnavailable, "the API server does not answer");
  }

  cluster::BootstrapMarker marker_{
      .phase = cluster::BootstrapMarker::Phase::kNone, .cluster_id = 0, .version = "0"};
  int version_ = 0;
};

}  // namespace kv::test
