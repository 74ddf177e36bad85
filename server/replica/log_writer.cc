#include "server/replica/log_writer.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <string>
#include <utility>

#include "base/coverage.h"
#include "base/status.h"

namespace kv {
namespace {

constexpr size_t kCommitBytesMax = size_t{8} << 20;
constexpr uint64_t kBufferBytesKept = uint64_t{4} << 20;
constexpr uint64_t kBufferToLiveRatio = 6;
constexpr absl::Duration kWatermarkInterval = absl::Milliseconds(200);
constexpr absl::Duration kSlowSync = absl::Seconds(1);

size_t EntryBytes(const LogUpdate& update) {
  size_t bytes = 0;
  for (const EntryPtr& entry : update.entries) bytes += entry->data.size();
  return bytes;
}

}  // namespace

LogWriter::LogWriter(ReplicaParts& parts, Done done)
    : store_(std::move(parts.log_store)),
      watermark_(std::move(parts.watermark)),
      parts_(parts),
      done_(std::move(done)),
      loop_(parts_.runtime->NewLoop("kvd-log",
                                    {.after_batch = [this] { CommitQueued(); }, .polls = true})) {
  // Schedule a watermark update even if nothing is ever written, because entries that are already
  // in the log may still become committed.
  loop_->Post([this] {
    loop_->AssertCurrent();
    RaiseWatermarkLater();
  });
}

void LogWriter::Submit(raft::Write write) {
  meter_.Begin();
  loop_->Post([this, write = std::move(write)]() mutable {
    loop_->AssertCurrent();
    queued_.push_back(std::move(write));
    if (queued_.size() > 1) COVER("replica.group_commit");
  });
}

void LogWriter::CommitQueued() {
  loop_->AssertCurrent();
  if (failed_ || queued_.empty()) return;
  meter_.Begin();
  std::vector<raft::Write> writes;
  std::vector<LogUpdate> updates;
  size_t entries = 0;
  size_t bytes = 0;
  size_t taken = 0;
  while (taken < queued_.size() && bytes < kCommitBytesMax) {
    raft::Write& write = queued_[taken];
    ++taken;
    entries += write.update.entries.size();
    bytes += EntryBytes(write.update);
    if (!write.update.empty()) updates.push_back(std::move(write.update));
    writes.push_back(std::move(write));
  }
  queued_.erase(queued_.begin(), queued_.begin() + static_cast<std::ptrdiff_t>(taken));

  if (!updates.empty()) {
    absl::Duration begun = parts_.runtime->Uptime();
    if (!Succeeded(watermark_->LowerFor(updates), "lowering the log watermark")) return;
    if (!Succeeded(store_->Commit(updates), "writing the log")) return;
    absl::Duration took = parts_.runtime->Uptime() - begun;
    if (parts_.metrics.log_synced) parts_.metrics.log_synced(took, bytes);
    if (took > kSlowSync) {
      spdlog::warn("slow disk: syncing {} log entries took {} ms", entries,
                   absl::ToInt64Milliseconds(took));
    }
  }
  meter_.End(/*synced=*/!updates.empty());
  done_(std::move(writes));
  RaiseWatermarkLater();
  // The loop calls CommitQueued after every batch of tasks, so an empty task gets the rest written.
  if (!queued_.empty()) loop_->Post([] {});
}

void LogWriter::RaiseWatermarkLater() {
  if (watermark_timer_set_) return;
  watermark_timer_set_ = true;
  loop_->PostAfter(kWatermarkInterval, [this] {
    loop_->AssertCurrent();
    watermark_timer_set_ = false;
    RaiseWatermark();
    // There might be no further write to trigger an update, so repeat until the watermark records
    // the last entry as committed.
    if (!failed_ && watermark_->mark().commit < store_->last().index) RaiseWatermarkLater();
  });
}

void LogWriter::RaiseWatermark() {
  if (failed_) return;
  const absl::Duration begun = parts_.runtime->Uptime();
  Succeeded(watermark_->Raise(commit_, *store_), "writing the log watermark");
  meter_.Exclude(parts_.runtime->Uptime() - begun);
}

void LogWriter::ProbeDisk() {
  meter_.Begin();
  loop_->Post([this] {
    loop_->AssertCurrent();
    meter_.Begin();
    const bool synced = !failed_ && Succeeded(watermark_->Rewrite(), "writing the log watermark");
    meter_.End(synced);
  });
}

void LogWriter::BeginInstalling(Position position, Loop::Task recorded) {
  loop_->Post([this, position, recorded = std::move(recorded)]() mutable {
    loop_->AssertCurrent();
    if (failed_) return;
    if (Succeeded(store_->BeginInstalling(position), "recording a snapshot in the log")) {
      std::move(recorded)();
    }
  });
}

void LogWriter::DropThrough(Position position, uint64_t bytes_left) {
  loop_->Post([this, position, bytes_left] {
    loop_->AssertCurrent();
    if (failed_) return;
    // Store the queued writes first, because the core already counts them as part of the log.
    while (!queued_.empty() && !failed_) CommitQueued();
    if (!failed_) Succeeded(store_->DropThrough(position), "deleting old log entries");
    // Dropped entries occupy the memtables until a flush. A flush also writes the remaining entries
    // to disk, so it is worthwhile only if they are a small part of the memtables.
    if (Memory().write_buffers >= std::max(kBufferBytesKept, kBufferToLiveRatio * bytes_left))
      ReleaseBuffers();
  });
}

void LogWriter::SetBaseMembers(Position base, std::string members) {
  loop_->Post([this, base, members = std::move(members)] {
    loop_->AssertCurrent();
    if (!failed_)
      Succeeded(store_->SetBaseMembers(base, members), "recording the membership in the log");
  });
}

void LogWriter::Purge(absl::AnyInvocable<void(std::unique_ptr<PurgePass>) &&> done) {
  loop_->Post([this, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    if (!failed_) std::move(done)(store_->Purge());
  });
}

void LogWriter::ReleaseBuffers() {
  loop_->Post([this] {
    loop_->AssertCurrent();
    if (!failed_) Succeeded(store_->ReleaseBuffers(), "flushing the log's write buffers");
  });
}

void LogWriter::Close(Index commit, Loop::Task closed) {
  loop_->Post([this, commit, closed = std::move(closed)]() mutable {
    loop_->AssertCurrent();
    commit_ = commit;
    while (!queued_.empty() && !failed_) CommitQueued();
    RaiseWatermark();
    std::move(closed)();
  });
}

bool LogWriter::Succeeded(const absl::Status& status, std::string_view what) {
  if (!status.ok() && !failed_) {
    COVER("replica.log_failed");
    failed_ = true;
    parts_.fatal(Annotate(status, "disk error: {} failed: {}; no unsynced write was acknowledged",
                          what, Describe(status)));
  }
  return !failed_;
}

}  // namespace kv
