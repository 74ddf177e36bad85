// Replica: sending and receiving snapshots, the backlog, and flushing the machine to shorten the
// log.
#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/mark.h"
#include "base/status.h"
#include "server/replica/applier.h"
#include "server/replica/log_writer.h"
#include "server/replica/replica.h"
#include "server/runtime/loop_handle.h"
#include "storage/files.h"

namespace kv {
namespace {

constexpr int kFailuresCounted = 9;  // The longest pause: 2^9 ticks.
// A member is idle when its log has not grown for this long. Smaller buffers are not worth a write.
constexpr absl::Duration kIdle = absl::Seconds(10);
constexpr uint64_t kIdleBufferBytes = uint64_t{8} << 20;

}  // namespace

void Replica::SendSnapshot(MemberId to) {
  if (!snapshots_under_way_.insert(to).second) return;
  std::string path = fmt::format("{}/outgoing/{}", options_.data_dir, next_number_++);
  copy_loop_->Post([this, to, path = std::move(path)] {
    absl::StatusOr<Snapshot> snapshot = machine_->Take(path);
    ToRaft([this, to, path, snapshot = std::move(snapshot)]() mutable {
      raft_loop_->AssertCurrent();
      if (closed_) return;
      if (snapshot.ok()) return OfferSnapshot(to, *std::move(snapshot));
      spdlog::error("cannot create a snapshot for member {:x}: {}", to,
                    Describe(snapshot.status()));
      OnSnapshotSent(to, {}, path, /*delivered=*/false);
    });
  });
}

void Replica::OfferSnapshot(MemberId to, Snapshot snapshot) {
  Position at = snapshot.manifest.position;
  raft::Envelope offer{
      .from = id(),
      .to = to,
      .term = core_.term(),
      .message = raft::SnapshotOffer{.at = at, .members = snapshot.manifest.members}};
  spdlog::info("sending a snapshot to member {:x}: index {}, {} bytes", to, at.index,
               snapshot.manifest.TotalBytes());
  auto done =
      OnLoop(handle_, [this, to, at, path = snapshot.path, bytes = snapshot.manifest.TotalBytes(),
                       begun = runtime_->Uptime()](bool delivered) {
        raft_loop_->AssertCurrent();
        absl::Duration took = runtime_->Uptime() - begun;
        if (metrics_.snapshot_sent) metrics_.snapshot_sent(delivered, took, bytes);
        if (delivered) {
          spdlog::info("sent the snapshot of index {} to member {:x} in {} ms", at.index, to,
                       absl::ToInt64Milliseconds(took));
        } else {
          spdlog::warn("failed to send the snapshot of index {} to member {:x} after {} ms",
                       at.index, to, absl::ToInt64Milliseconds(took));
        }
        if (!closed_) OnSnapshotSent(to, at, path, delivered);
      });
  network_->SendSnapshot(std::move(offer), std::move(snapshot), std::move(done));
}

void Replica::OnSnapshotSent(MemberId to, Position at, const std::string& path, bool delivered) {
  RemoveLater(path);
  if (delivered) {
    snapshot_failures_.erase(to);
    return EndSnapshot(to, at, delivered);
  }
  // A snapshot reads the whole state, so the pause before the next one doubles after each failure.
  int& failures = snapshot_failures_[to];
  failures = std::min(failures + 1, kFailuresCounted);
  raft_loop_->PostAfter(options_.tick * (1 << failures), [this, to, at] {
    raft_loop_->AssertCurrent();
    if (!closed_) EndSnapshot(to, at, /*delivered=*/false);
  });
}

void Replica::EndSnapshot(MemberId to, Position at, bool delivered) {
  snapshots_under_way_.erase(to);
  core_.SnapshotSent(to, at, delivered);
}

void Replica::KeepBacklog(raft::Output& output) {
  if (!output.release && !output.keep && output.fetches.empty()) return;
  backlog_loop_->Post([this, release = output.release, keep = std::move(output.keep),
                       fetches = std::move(output.fetches)] {
    backlog_loop_->AssertCurrent();
    if (release) backlog_.Clear();
    absl::Status status = keep ? backlog_.Append(*keep) : absl::OkStatus();
    for (const raft::Fetch& fetch : fetches) {
      if (!status.ok()) break;
      absl::StatusOr<Backlog::Part> part = backlog_.Read(fetch.after, fetch.bytes_max);
      status = part.status();
      if (!status.ok()) break;
      ToRaft([this, to = fetch.to, part = *std::move(part)]() mutable {
        raft_loop_->AssertCurrent();
        if (!closed_) core_.Fetched(to, part.prev, std::move(part.entries));
      });
    }
    if (status.ok()) return;
    spdlog::warn(
        "cannot keep old log entries for a slow follower; it may need a second snapshot: {}",
        Describe(status));
    backlog_.Clear();
    ToRaft([this] {
      raft_loop_->AssertCurrent();
      if (!closed_) core_.BacklogLost();
    });
  });
}

void Replica::OnSnapshotReceived(raft::Envelope envelope, Snapshot snapshot) {
  const auto* offer = std::get_if<raft::SnapshotOffer>(&envelope.message);
  if (offer == nullptr || offer->at != snapshot.manifest.position ||
      offer->members != snapshot.manifest.members) {
    spdlog::error("discarded a snapshot from member {:x}: its files do not match its offer",
                  envelope.from);
    return RemoveLater(std::move(snapshot.path));
  }
  Position at = offer->at;
  auto [it, is_new] = received_.try_emplace(at, snapshot);
  if (!is_new) return RemoveLater(std::move(snapshot.path));
  core_.Step(std::move(envelope));
}

// The order makes recovery possible after a crash at any point: the log store records the adoption,
// the machine switches to the new state, the log is reset (by the core's next write).
void Replica::Adopt(const raft::SnapshotOffer& offer) {
  auto it = received_.find(offer.at);
  KV_CHECK(it != received_.end(), "the core adopts only received snapshots");
  Snapshot snapshot = std::move(it->second);
  received_.erase(it);
  std::optional<raft::Members> members = raft::DecodeMembers(offer.members);
  KV_CHECK(members.has_value(), "the core checked the configuration");
  // The snapshot may contain the entries of these proposals, but their results are lost.
  while (!waiters_.empty() && waiters_.begin()->first <= offer.at.index) {
    MARK("replica.snapshot_passes_waiter");
    Fail(waiters_.begin()->second.caller, ReplicaError::kUnknown);
    waiters_.erase(waiters_.begin());
  }
  for (Change& change : changes_) {
    if (change.position.index == 0 || change.position.index > offer.at.index) continue;
    change.caller.Answer({.error = ReplicaError::kUnknown});
  }
  auto adopted = [this, at = offer.at, members = *std::move(members),
                  bytes = snapshot.manifest.TotalBytes(), begun = runtime_->Uptime()]() mutable {
    ToRaft([this, at, members = std::move(members), bytes, begun]() mutable {
      raft_loop_->AssertCurrent();
      if (closed_) return;
      absl::Duration took = runtime_->Uptime() - begun;
      if (metrics_.snapshot_adopted) metrics_.snapshot_adopted(took, bytes);
      MARK("replica.snapshot_adopted");
      spdlog::info("installed a snapshot: index {}, {} bytes, took {} ms", at.index, bytes,
                   absl::ToInt64Milliseconds(took));
      core_.SnapshotAdopted(at, std::move(members));
      flushed_ = at.index;
      OnApplied(at.index);
    });
  };
  log_->BeginAdopting(
      offer.at, [this, snapshot = std::move(snapshot), adopted = std::move(adopted)]() mutable {
        applier_->Adopt(std::move(snapshot), std::move(adopted));
      });
}

void Replica::DropSnapshot(Position at) {
  MARK("replica.snapshot_not_needed");
  auto it = received_.find(at);
  if (it == received_.end()) return;
  RemoveLater(std::move(it->second.path));
  received_.erase(it);
}

void Replica::RemoveLater(std::string path) {
  work_loop_->Post([env = env_, path = std::move(path)] {
    if (absl::Status status = RemoveDirectory(env, path); !status.ok()) {
      spdlog::error("cannot remove {}: {}", path, Describe(status));
    }
  });
}

// After a load, the buffers of both databases are full. An idle member gives that memory back.
void Replica::RestIfIdle() {
  const absl::Duration now = runtime_->Uptime();
  if (core_.log().last_index() != idle_at_) {
    idle_at_ = core_.log().last_index();
    idle_since_ = now;
  } else if (now - idle_since_ >= kIdle) {
    idle_since_ = absl::InfiniteDuration();
    if (log_->Memory().write_buffers >= kIdleBufferBytes) log_->Rest();
  }
}

// The log can only drop entries that the machine's files contain, because the machine has no log of
// its own.
void Replica::FlushIfDue() {
  if (flushing_) return;
  Index flushed = std::max(flushed_, core_.log().base().index);
  if (applied_ <= flushed) return;
  uint64_t due = core_.log().BytesIn(flushed, std::min(applied_, core_.log().last_index()));
  const bool rests = idle_since_ == absl::InfiniteDuration() && due >= options_.flush_log_bytes / 8;
  if (due < options_.flush_log_bytes && !log_full_ && !rests) return;
  flushing_ = true;
  pacer_.FlushBegins(due, runtime_->Uptime());
  auto flushed_through = [this](Position position) {
    ToRaft([this, position] {
      raft_loop_->AssertCurrent();
      if (closed_) return;
      flushing_ = false;
      pacer_.FlushEnds(runtime_->Uptime());
      if (position.index > flushed_) {
        flushed_ = position.index;
        core_.DropThrough(position);
      }
    });
  };
  work_loop_->Post([this, flushed_through] {
    if (MUTANT("replica.log_dropped_before_flush")) return flushed_through(machine_->applied());
    absl::Status status = machine_->Flush();
    absl::StatusOr<Position> durable = status.ok() ? machine_->Durable() : status;
    if (durable.ok()) return flushed_through(*durable);
    fatal_(fmt::format("disk error: cannot flush the state: {}", Describe(durable.status())));
  });
}

}  // namespace kv
