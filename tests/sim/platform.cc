#include "tests/sim/platform.h"

#include <algorithm>

#include "base/status.h"

namespace kv::sim {
namespace {

absl::Status NoAnswer() { return MakeStatus(absl::StatusCode::kUnavailable, "no answer"); }

}  // namespace

Time SimPlatform::Delay() {
  const bool late = unreliable && scheduler_->Permille(100);
  return kMillisecond * static_cast<Time>(1 + scheduler_->Below(late ? 2000 : 20));
}

void SimPlatform::SetDesired(cluster::DesiredCount count) {
  says_ = std::move(count);
  if (says_.kind == cluster::DesiredCount::Kind::kCount && says_.count > 0) {
    said_.emplace_back(scheduler_->now(), says_.count);
  }
}

void SimPlatform::SetCount(uint64_t count) {
  cluster::DesiredCount desired;
  desired.kind = cluster::DesiredCount::Kind::kCount;
  desired.count = count;
  SetDesired(std::move(desired));
}

uint64_t SimPlatform::LeastCountSince(Time then) const {
  uint64_t least = UINT64_MAX;
  for (auto said = said_.rbegin(); said != said_.rend(); ++said) {
    least = std::min(least, said->second);
    if (said->first <= then) break;
  }
  return least;
}

void SimPlatform::Desired::Read(absl::AnyInvocable<void(cluster::DesiredCount) &&> done) {
  platform->Later([this, done = std::move(done)]() mutable {
    cluster::DesiredCount read = platform->says_;
    if (platform->Fails()) read = {.reason = "no answer"};
    platform->Later([read = std::move(read), done = std::move(done)]() mutable {
      std::move(done)(std::move(read));
    });
  });
}

void SimPlatform::Names::Read(
    absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) {
  platform->Later([this, done = std::move(done)]() mutable {
    absl::StatusOr<std::vector<std::string>> read = NoAnswer();
    if (platform->pod_names && !platform->Fails()) read = platform->pod_names();
    platform->Later([read = std::move(read), done = std::move(done)]() mutable {
      std::move(done)(std::move(read));
    });
  });
}

void SimPlatform::Markers::Read(
    absl::AnyInvocable<void(absl::StatusOr<cluster::BootstrapMarker>) &&> done) {
  platform->Later([this, done = std::move(done)]() mutable {
    absl::StatusOr<cluster::BootstrapMarker> read = NoAnswer();
    if (!platform->marker_is_down && !platform->Fails()) read = platform->stored_;
    platform->Later([read = std::move(read), done = std::move(done)]() mutable {
      std::move(done)(std::move(read));
    });
  });
}

void SimPlatform::Markers::Write(cluster::BootstrapMarker marker,
                                 absl::AnyInvocable<void(absl::Status) &&> done) {
  platform->Later([this, marker = std::move(marker), done = std::move(done)]() mutable {
    absl::Status status = NoAnswer();
    if (!platform->marker_is_down && !platform->Fails()) {
      status = absl::AbortedError("it changed");
      if (marker.version == platform->stored_.version) {
        platform->stored_ = std::move(marker);
        platform->stored_.version = std::to_string(++platform->version_);
        status = absl::OkStatus();
      }
      if (platform->Fails()) status = NoAnswer();  // The response is lost; the write may be done.
    }
    platform->Later([status = std::move(status), done = std::move(done)]() mutable {
      std::move(done)(std::move(status));
    });
  });
}

}  // namespace kv::sim
