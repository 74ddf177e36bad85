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
    : path_(data_dir + "/default-auth"), actor_(*runtime, "default-auth") {}

void DefaultAuth::Decide(Parts parts) { actor_.Spawn(Run(std::move(parts))); }

absl::Status DefaultAuth::Forget() const { return RemoveFile(WatchedDisk(), path_); }

std::string DefaultAuth::waits() const {
  const MutexLock lock(mutex_);
  return waits_;
}

std::string DefaultAuth::TextOf(bool applies) const {
  return fmt::format("{:x} {}", parts_.replica->cluster_id(), applies ? "on" : "off");
}

Task<> DefaultAuth::Run(Parts parts) {
  parts_ = std::move(parts);
  // A file that is missing, corrupt or about another cluster only costs a read of the marker.
  const std::string saved = tls::ReadKeyFile(path_).value_or(tls::File()).content;
  const bool saved_on = saved == TextOf(true);
  bool applies = saved_on;
  if (!saved_on && saved != TextOf(false)) {
    CO_ASSIGN_OR_RETURN(applies, co_await ReadMarker());
  }
  // Even with a saved decision, the member may have crashed before authentication was enabled, or
  // before that reached its disk.
  if (applies && !(saved_on && parts_.store->users()->enabled)) {
    CO_ASSIGN_OR_RETURN(applies, co_await CheckData());
  }

  if (saved != TextOf(applies)) {
    if (const absl::Status written = tls::WriteKeyFile({path_, TextOf(applies)}); !written.ok()) {
      spdlog::warn("the next restart will need the Kubernetes API server: {}", Message(written));
    }
  }
  if (applies) {
    actor_.Spawn(RepairMarker());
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
  co_return absl::OkStatus();
}

// Returns whether the marker gives this cluster authentication by default.
Task<bool> DefaultAuth::ReadMarker() {
  while (true) {
    const auto marked = co_await actor_.AwaitOnLoop<absl::StatusOr<bool>>([&](auto done) {
      parts_.marker->HasDefaultAuth(parts_.replica->cluster_id(), std::move(done));
    });
    if (marked.ok()) co_return *marked;
    ReportWait(fmt::format("the bootstrap marker, which says whether clients must authenticate: {}",
                           Message(marked.status())));
    co_await actor_.Sleep(kDecisionRetryInterval);
  }
}

// Returns whether the cluster has authentication or is still empty, and clears the marker if not.
// Fails only if the replica stops.
Task<bool> DefaultAuth::CheckData() {
  // Catch up with the leader first, because to a member that has just joined, any cluster looks
  // empty.
  while (true) {
    const ReadResult read = co_await actor_.AwaitOnLoop<ReadResult>(
        [&](auto done) { parts_.replica->Read(kDecisionReadTimeout, std::move(done)); });
    if (read.error == ReplicaError::kNone) break;
    if (read.error == ReplicaError::kStopped) co_return absl::CancelledError();
    ReportWait("a leader, to learn whether clients must authenticate");
    co_await actor_.Sleep(kDecisionRetryInterval);
  }
  // Count the keys first. Otherwise another member could enable authentication and accept a write
  // in between, and the cluster would seem to have data but no authentication.
  const bool empty = parts_.store->applied_state().keys == 0;
  const std::shared_ptr<const Users> users = parts_.store->users();
  if (users->enabled || (empty && users->disabled_revision == 0)) co_return true;
  // Record that the cluster is open before any client can rely on that, so that neither a new
  // member nor a later cluster turns authentication on.
  while (true) {
    const absl::Status cleared = co_await WriteMarker(/*on=*/false);
    if (cleared.ok()) co_return false;
    ReportWait(fmt::format("the bootstrap marker to record that authentication is off: {}",
                           Message(cleared)));
    co_await actor_.Sleep(kDecisionRetryInterval);
  }
}

// Puts the decision back for future members, because `helm uninstall` deletes the marker but keeps
// the volumes.
Task<> DefaultAuth::RepairMarker() {
  while (true) {
    const absl::Status written = co_await WriteMarker(/*on=*/true);
    if (written.ok()) co_return written;
    co_await actor_.Sleep(kMarkerRepairInterval);
  }
}

Task<> DefaultAuth::WriteMarker(bool on) {
  co_return co_await actor_.AwaitOnLoop<absl::Status>([&](auto done) {
    parts_.marker->SetDefaultAuth(parts_.replica->cluster_id(), on, std::move(done));
  });
}

void DefaultAuth::ReportWait(std::string reason) {
  const MutexLock lock(mutex_);
  if (reason != waits_) spdlog::info("waiting for {}", reason);
  waits_ = std::move(reason);
}

}  // namespace kv
