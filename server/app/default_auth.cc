#include "server/app/default_auth.h"

#include <fmt/format.h>
#include <spdlog/spdlog.h>

#include <utility>

#include "base/status.h"
#include "server/net/tls/credentials.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kDecisionRetryInterval = absl::Milliseconds(500);
constexpr absl::Duration kDecisionReadTimeout = absl::Seconds(5);
constexpr absl::Duration kMarkerRepairInterval = absl::Seconds(10);

}  // namespace

DefaultAuth::DefaultAuth(Runtime* runtime, const std::string& data_dir)
    : path_(data_dir + "/default-auth"), loop_(runtime->NewSequence("default-auth")) {
  handle_->Open(loop_.get());
}

void DefaultAuth::Stop() {
  handle_->Close();
  loop_->Stop();
}

void DefaultAuth::Decide(Parts parts) {
  handle_->Post([this, parts = std::move(parts)]() mutable {
    parts_ = std::move(parts);
    ReadFileOrMarker();
  });
}

absl::Status DefaultAuth::Forget() const { return RemoveFile(WatchedDisk(), path_); }

std::string DefaultAuth::waits() const {
  const MutexLock lock(mutex_);
  return waits_;
}

std::string DefaultAuth::TextOf(bool applies) const {
  return fmt::format("{:x} {}", parts_.replica->cluster_id(), applies ? "on" : "off");
}

// A file that is missing, corrupt or about another cluster only costs a read of the marker.
void DefaultAuth::ReadFileOrMarker() {
  saved_ = tls::ReadKeyFile(path_).value_or(tls::File()).content;
  if (saved_ == TextOf(false)) return Finish(false);
  if (saved_ != TextOf(true)) return ReadMarker();
  // The member may have crashed before authentication was enabled, or before that reached its disk.
  if (!parts_.store->users()->enabled) return CheckData();
  Finish(true);
}

void DefaultAuth::ReadMarker() {
  const auto read = [this](const absl::StatusOr<bool>& marked) {
    if (marked.ok()) return *marked ? CheckData() : Finish(false);
    Retry(&DefaultAuth::ReadMarker,
          fmt::format("the bootstrap marker, which says whether clients must authenticate: {}",
                      Message(marked.status())));
  };
  parts_.marker->HasDefaultAuth(parts_.replica->cluster_id(), OnLoop(handle_, read));
}

// Catches up with the leader first, because to a member that has just joined, any cluster looks
// empty.
void DefaultAuth::CheckData() {
  const auto caught_up = [this](const ReadResult& result) {
    if (result.error == ReplicaError::kStopped) return;
    if (result.error != ReplicaError::kNone) {
      return Retry(&DefaultAuth::CheckData, "a leader, to learn whether clients must authenticate");
    }
    // Count the keys first. Otherwise another member could enable authentication and accept a write
    // in between, and the cluster would seem to have data but no authentication.
    const bool empty = parts_.store->applied_state().keys == 0;
    const std::shared_ptr<const Users> users = parts_.store->users();
    if (users->enabled || (empty && users->disabled_revision == 0)) return Finish(true);
    ClearMarker();
  };
  parts_.replica->Read(kDecisionReadTimeout, OnLoop(handle_, caught_up));
}

// Records that the cluster is open before any client can rely on that, so that neither a new member
// nor a later cluster turns authentication on.
void DefaultAuth::ClearMarker() {
  const auto written = [this](const absl::Status& status) {
    if (status.ok()) return Finish(false);
    Retry(&DefaultAuth::ClearMarker,
          fmt::format("the bootstrap marker to record that authentication is off: {}",
                      Message(status)));
  };
  parts_.marker->SetDefaultAuth(parts_.replica->cluster_id(), /*on=*/false,
                                OnLoop(handle_, written));
}

// Puts the decision back for future members, because `helm uninstall` deletes the marker but keeps
// the volumes.
void DefaultAuth::RepairMarker() {
  const auto written = [this](const absl::Status& status) {
    if (!status.ok()) loop_->PostAfter(kMarkerRepairInterval, [this] { RepairMarker(); });
  };
  parts_.marker->SetDefaultAuth(parts_.replica->cluster_id(), /*on=*/true,
                                OnLoop(handle_, written));
}

void DefaultAuth::Retry(void (DefaultAuth::*step)(), std::string reason) {
  loop_->PostAfter(kDecisionRetryInterval, [this, step] { (this->*step)(); });
  const MutexLock lock(mutex_);
  if (reason != waits_) spdlog::info("waiting for {}", reason);
  waits_ = std::move(reason);
}

void DefaultAuth::Finish(bool applies) {
  if (saved_ != TextOf(applies)) {
    if (const absl::Status saved = tls::WriteKeyFile({path_, TextOf(applies)}); !saved.ok()) {
      spdlog::warn("the next restart will need the Kubernetes API server: {}", Message(saved));
    }
  }
  if (applies) {
    RepairMarker();
  } else {
    spdlog::info(
        "this cluster is not new, so authentication stays {} and --auth-root-password-file is "
        "ignored; to apply that file, remove --auth-new-clusters-only (Helm: auth.enabled=true)",
        parts_.store->users()->enabled ? "on" : "off");
  }
  {
    const MutexLock lock(mutex_);
    waits_.clear();
  }
  parts_.decided(applies);
}

}  // namespace kv
