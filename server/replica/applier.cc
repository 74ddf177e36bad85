#include "server/replica/applier.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <iterator>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/status.h"

namespace kv {
namespace {

// Limits the batch size, and with it how long the first entry of a batch waits for its reply.
constexpr size_t kBatchEntriesMax = 1024;
constexpr absl::Duration kSlowApply = absl::Seconds(1);

}  // namespace

Applier::Applier(const ReplicaParts& parts, Applied applied)
    : parts_(parts),
      applied_(std::move(applied)),
      loop_(parts_.runtime->NewLoop("kvd-apply", {.after_batch = [this] { ApplyQueued(); }})) {}

void Applier::Submit(std::vector<Work> work) {
  {
    const MutexLock lock(mutex_);
    pending_.push_back({work.back().entry->index, work.back().committed_at});
  }
  loop_->Post([this, work = std::move(work)]() mutable {
    loop_->AssertCurrent();
    std::move(work.begin(), work.end(), std::back_inserter(queued_));
  });
}

void Applier::RecordApplyDelay(Index through, absl::Duration now) {
  const MutexLock lock(mutex_);
  longest_wait_ = std::max(longest_wait_, now - pending_.front().committed_at);
  while (!pending_.empty() && pending_.front().last_index <= through) pending_.pop_front();
}

absl::Duration Applier::TakeLongestWait() {
  const absl::Duration now = parts_.runtime->Uptime();
  const MutexLock lock(mutex_);
  if (!pending_.empty()) {
    longest_wait_ = std::max(longest_wait_, now - pending_.front().committed_at);
  }
  return std::exchange(longest_wait_, {});
}

void Applier::ApplyQueued() {
  loop_->AssertCurrent();
  std::vector<Work> work = std::exchange(queued_, {});
  std::span<Work> rest = work;
  while (!rest.empty() && !failed_) {
    const size_t applied = ApplyBatch(rest.first(std::min(rest.size(), kBatchEntriesMax)));
    rest = rest.subspan(applied);
  }
}

size_t Applier::ApplyBatch(std::span<Work> batch) {
  std::vector<Committed> committed;
  committed.reserve(batch.size());
  for (const Work& work : batch) {
    committed.push_back({.entry = work.entry, .wants_reply = static_cast<bool>(work.completion)});
  }
  absl::Duration begun = parts_.runtime->Uptime();
  std::vector<Reply> replies = parts_.machine->Apply(committed);
  KV_CHECK(replies.size() <= batch.size(), "one reply for each applied entry");
  if (!replies.empty()) batch = batch.first(replies.size());
  const absl::Duration now = parts_.runtime->Uptime();
  RecordApplyDelay(batch.back().entry->index, now);
  // If there are no replies, corruption has stalled the state machine. Skip the entries, because
  // the snapshot that repairs it will include them. Their completions are left unanswered, so they
  // fail with kUnknown when they are destroyed.
  if (replies.empty()) return batch.size();
  const absl::Duration took = now - begun;
  if (parts_.metrics.applied) parts_.metrics.applied(took);
  if (took > kSlowApply) {
    spdlog::warn("slow apply: applying {} log entries took {} ms", batch.size(),
                 absl::ToInt64Milliseconds(took));
  }
  applied_(batch.back().entry->position());
  for (size_t i = 0; i < batch.size(); ++i) {
    // Move the work out so that its entry is released now, not after all queued batches.
    Work done = std::move(batch[i]);
    if (done.completion) done.phases.apply_ms = Millis(now - done.committed_at);
    done.completion.Answer({.error = ReplicaError::kNone,
                            .reply = std::move(replies[i]),
                            .position = done.entry->position(),
                            .phases = done.phases});
  }
  return batch.size();
}

void Applier::DryRun(std::string command, absl::AnyInvocable<void(absl::Status) &&> done) {
  loop_->Post([this, command = std::move(command), done = std::move(done)]() mutable {
    std::move(done)(parts_.machine->DryRun(command));
  });
}

void Applier::InstallSnapshot(Snapshot snapshot, Loop::Task installed) {
  loop_->Post([this, snapshot = std::move(snapshot), installed = std::move(installed)]() mutable {
    loop_->AssertCurrent();
    ApplyQueued();
    if (failed_) return;
    if (absl::Status status = parts_.machine->InstallSnapshot(snapshot); !status.ok()) {
      failed_ = true;
      parts_.fatal(Annotate(status, "cannot install the snapshot of index {}, term {}: {}",
                            snapshot.manifest.position.index, snapshot.manifest.position.term,
                            Describe(status)));
      return;
    }
    std::move(installed)();
  });
}

void Applier::Close(Loop::Task closed) {
  loop_->Post([this, closed = std::move(closed)]() mutable {
    loop_->AssertCurrent();
    ApplyQueued();
    std::move(closed)();
  });
}

}  // namespace kv
