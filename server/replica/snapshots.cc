#include "server/replica/snapshots.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr int kBackoffExponentMax = 9;  // Caps the backoff after failed transfers at 2^9 ticks.

}  // namespace

Snapshots::Snapshots(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
                     raft::Core& core)
    : options_(options),
      parts_(parts),
      loop_(loop),
      core_(core),
      backlog_(parts.env, options.data_dir + "/outgoing/backlog"),
      backlog_loop_(parts.runtime->NewSequence("kvd-backlog")),
      copy_loop_(parts.runtime->NewSequence("kvd-copy")),
      remove_loop_(parts.runtime->NewSequence("kvd-remove")) {
  for (const std::string& path : {options.data_dir + "/outgoing", options.data_dir + "/incoming"}) {
    absl::Status status = RemoveDirectory(parts.env, path);
    if (status.ok()) status = CreateDirectory(parts.env, path);
    if (!status.ok()) spdlog::error("cannot clear directory {}: {}", path, Describe(status));
  }
}

void Snapshots::Send(MemberId to) {
  if (!sending_.insert(to).second) return;
  const std::string path = fmt::format("{}/outgoing/{}", options_.data_dir, next_directory_++);
  auto created = loop_.Bind([this, to, path](absl::StatusOr<Snapshot> snapshot) {
    if (snapshot.ok()) return Offer(to, *std::move(snapshot));
    spdlog::error("cannot create a snapshot for member {:x}: {}", to, Describe(snapshot.status()));
    OnSent(to, {}, path, /*delivered=*/false);
  });
  copy_loop_->Post(
      [this, path, created]() mutable { created(parts_.machine->CreateSnapshot(path)); });
}

void Snapshots::Offer(MemberId to, Snapshot snapshot) {
  const Position at = snapshot.manifest.position;
  const uint64_t bytes = snapshot.manifest.TotalBytes();
  raft::Envelope offer{
      .from = core_.self(),
      .to = to,
      .term = core_.term(),
      .message = raft::SnapshotOffer{.at = at, .members = snapshot.manifest.members}};
  spdlog::info("sending a snapshot to member {:x}: index {}, {} bytes", to, at.index, bytes);
  auto sent = [this, to, at, path = snapshot.path, begun = loop_.Now()](bool delivered) {
    const absl::Duration took = loop_.Now() - begun;
    if (delivered) {
      if (parts_.metrics.snapshot_sent) parts_.metrics.snapshot_sent(took);
      spdlog::info("sent the snapshot of index {} to member {:x} in {} ms", at.index, to,
                   absl::ToInt64Milliseconds(took));
    } else {
      spdlog::warn("failed to send the snapshot of index {} to member {:x} after {} ms", at.index,
                   to, absl::ToInt64Milliseconds(took));
    }
    OnSent(to, at, path, delivered);
  };
  parts_.network->SendSnapshot(std::move(offer), std::move(snapshot), loop_.Bind(std::move(sent)));
}

void Snapshots::OnSent(MemberId to, Position at, const std::string& path, bool delivered) {
  RemoveLater(path);
  const auto end = [this, to, at, delivered] {
    sending_.erase(to);
    core_.SnapshotSent(to, at, delivered);
  };
  if (delivered) {
    failures_.erase(to);
    return end();
  }
  core_.SnapshotFailed(to);
  // Back off exponentially before the core may retry, because a snapshot reads the whole state.
  failures_[to] = std::min(failures_[to] + 1, kBackoffExponentMax);
  loop_.PostAfter(options_.tick * (1 << failures_[to]), end);
}

void Snapshots::UpdateBacklog(raft::Output& output) {
  if (!output.clear_backlog && !output.backlog_append && output.fetches.empty()) return;
  backlog_loop_->Post([this, clear = output.clear_backlog,
                       to_append = std::move(output.backlog_append),
                       fetches = std::move(output.fetches)] {
    backlog_loop_->AssertCurrent();
    if (clear) backlog_.Clear();
    absl::Status status = to_append ? backlog_.Append(*to_append) : absl::OkStatus();
    for (const raft::Fetch& fetch : fetches) {
      if (!status.ok()) break;
      absl::StatusOr<Backlog::Part> read = backlog_.Read(fetch.after, fetch.bytes_max);
      status = read.status();
      if (!status.ok()) break;
      loop_.Post([this, to = fetch.to, part = *std::move(read)]() mutable {
        core_.Fetched(to, part.prev, std::move(part.entries));
      });
    }
    if (!status.ok()) backlog_.Clear();
    backlog_bytes_ = backlog_.bytes();
    if (status.ok()) return;
    spdlog::warn(
        "cannot retain old log entries for a lagging follower, which may now need a snapshot: {}",
        Describe(status));
    loop_.Post([this] { core_.BacklogLost(); });
  });
}

void Snapshots::OnReceived(raft::Envelope envelope, Snapshot snapshot) {
  const auto* offer = std::get_if<raft::SnapshotOffer>(&envelope.message);
  if (offer == nullptr || offer->at != snapshot.manifest.position ||
      offer->members != snapshot.manifest.members) {
    spdlog::error("discarded a snapshot from member {:x}: its manifest does not match its header",
                  envelope.from);
    return RemoveLater(std::move(snapshot.path));
  }
  snapshot.sender = envelope.from;
  // Discard the snapshot if another one at the same position is already waiting.
  const bool is_new = received_.try_emplace(offer->at, snapshot).second;
  if (!is_new) return RemoveLater(std::move(snapshot.path));
  core_.Step(std::move(envelope));
}

// Installs a snapshot in three steps, so that a crash at any point is recoverable. First the log
// store records that the installation has begun, then the applier replaces the state, and finally
// the core's next write resets the log.
void Snapshots::InstallSnapshot(const raft::SnapshotOffer& offer, LogWriter& log, Applier& applier,
                                Loop::Task installed) {
  auto received = received_.extract(offer.at);
  KV_CHECK(!received.empty(), "the snapshot to install was never received");
  Snapshot& snapshot = received.mapped();
  auto done = loop_.Bind([this, offer, bytes = snapshot.manifest.TotalBytes(), begun = loop_.Now(),
                          then = std::move(installed)]() mutable {
    const absl::Duration took = loop_.Now() - begun;
    if (parts_.metrics.snapshot_installed) parts_.metrics.snapshot_installed(took);
    COVER("replica.snapshot_adopted");
    spdlog::info("installed a snapshot: index {}, {} bytes, took {} ms", offer.at.index, bytes,
                 absl::ToInt64Milliseconds(took));
    std::optional<raft::Members> members = raft::DecodeMembers(offer.members);
    KV_CHECK(members.has_value(), "the snapshot's membership is invalid");
    core_.SnapshotInstalled(offer.at, *std::move(members));
    std::move(then)();
  });
  // If the log already contains the snapshot's position, the snapshot repairs a corrupt state and
  // the log is kept. Skip the first step then, because at the next startup its record could make
  // LoadStoredState mistake lost log entries for an interrupted installation.
  if (core_.log().Contains(offer.at))
    return applier.InstallSnapshot(std::move(snapshot), std::move(done));
  log.BeginInstalling(offer.at,
                      [&applier, files = std::move(snapshot), done = std::move(done)]() mutable {
                        applier.InstallSnapshot(std::move(files), std::move(done));
                      });
}

void Snapshots::Discard(Position at) {
  COVER("replica.snapshot_not_needed");
  if (auto received = received_.extract(at)) RemoveLater(std::move(received.mapped().path));
}

void Snapshots::RemoveLater(std::string path) {
  remove_loop_->Post([env = parts_.env, path = std::move(path)] {
    if (absl::Status status = RemoveDirectory(env, path); !status.ok()) {
      spdlog::error("cannot remove {}: {}", path, Describe(status));
    }
  });
}

}  // namespace kv
