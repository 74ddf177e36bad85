#include "server/replica/flusher.h"

#include <spdlog/spdlog.h>

#include <algorithm>

#include "base/status.h"

namespace kv {
namespace {

// A member is idle if its log has not grown for kIdleFlushDelay. It then flushes the log's
// memtables if they hold at least kIdleBufferBytes.
constexpr absl::Duration kIdleFlushDelay = absl::Seconds(10);
constexpr uint64_t kIdleBufferBytes = uint64_t{8} << 20;
// The longest time that applied entries stay unflushed. Until a flush, the log holds their only
// durable copy, so log corruption would lose them.
constexpr absl::Duration kUnflushedAgeMax = absl::Minutes(5);
// Many small entries are flushed early too, because a memtable with few rows fits into the CPU
// cache. A large store waits for more of them, or its compactions would rewrite it too often.
constexpr uint64_t kFlushEntriesMin = 20'000;
constexpr uint64_t kKeysPerUnflushedEntry = 8;
constexpr uint64_t kJitterSteps = 256;
constexpr absl::Duration kSlowReportInterval = absl::Minutes(1);  // Minimum time between warnings.

}  // namespace

Flusher::Flusher(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
                 raft::Core& core, LogWriter& log, const StatusBoard& board)
    : options_(options),
      parts_(parts),
      loop_(loop),
      core_(core),
      log_(log),
      board_(board),
      pacer_(options.raft.max_log_bytes),
      flushed_(core.log().base().index),
      flush_loop_(parts.runtime->NewSequence("kvd-flush")) {}

bool Flusher::IsEnoughToFlush(uint64_t bytes, uint64_t entries) const {
  const uint64_t limit = options_.flush_log_bytes;
  const bool is_idle = last_append_at_ == absl::InfiniteDuration();
  if (is_idle) return bytes >= limit / 8;
  // Subtract up to 25% at random, so that the members do not all flush at the same moment.
  const auto jittered = [this](uint64_t full) { return full - full / 4 * jitter_ / kJitterSteps; };
  // Flush a small store earlier to save memory. Each unflushed entry is held three times: in the
  // in-memory log, in the log's memtable and in the state machine's memtable.
  return bytes >= jittered(std::clamp(data_bytes_ / 4, limit / 2, limit)) ||
         entries >= jittered(std::max(kFlushEntriesMin, keys_ / kKeysPerUnflushedEntry));
}

// A flush that runs out of space ends the process, so one that can wait must check this first.
bool Flusher::HasRoomFor(uint64_t bytes) const {
  const std::optional<DiskSpace> disk = board_.disk();
  return !disk || disk->free >= bytes;
}

void Flusher::FlushIfDue(bool log_full) {
  const Index flushed = std::max(flushed_, core_.log().base().index);
  if (pacer_.flushing() || core_.applied() <= flushed) return;
  if (parts_.machine->health() == raft::Health::kStalled) return;
  const uint64_t unflushed_bytes = core_.log().BytesIn(flushed, core_.applied());
  flush_deadline_ = std::min(flush_deadline_, loop_.Now() + kUnflushedAgeMax);
  const bool is_enough = IsEnoughToFlush(unflushed_bytes, core_.applied() - flushed);
  if (!is_enough && !log_full && loop_.Now() < flush_deadline_) return;
  if (!log_full && !HasRoomFor(parts_.machine->unflushed_bytes())) return;
  flush_deadline_ = absl::InfiniteDuration();
  jitter_ = parts_.runtime->Random() % kJitterSteps;
  pacer_.FlushBegins(unflushed_bytes, loop_.Now());
  auto done = loop_.Bind([this](Position durable) {
    pacer_.FlushEnds(loop_.Now());
    if (durable.index <= flushed_) return;
    flushed_ = durable.index;
    core_.DropThrough(durable);
  });
  flush_loop_->Post([this, done]() mutable {
    const absl::Status status = parts_.machine->Flush();
    const absl::StatusOr<Position> durable = status.ok() ? parts_.machine->Durable() : status;
    if (durable.ok()) return done(*durable);
    if (absl::IsDataLoss(durable.status())) return done(Position());  // The log keeps the entries.
    parts_.fatal(Annotate(durable.status(), "disk error: cannot flush the state: {}",
                          Describe(durable.status())));
  });
}

void Flusher::DropEarly(Index index) {
  core_.DropEarly(index);
  if (flushed_ < index) FlushIfDue(/*log_full=*/true);
}

// The Pacer limits followers as well as the leader, so the write rate adapts to the disks of the
// fastest quorum. A slower follower falls behind, which delays only its own clients.
void Flusher::UpdateFlow() {
  const bool must_pause = core_.status().role != raft::Role::kLeader &&
                          !pacer_.Allows(core_.log().bytes(), loop_.Now());
  core_.SetFlow(must_pause ? raft::Flow::kPaused : raft::Flow::kOpen);
  if (must_pause) loop_.WakeUpAt(loop_.Now() + Pacer::kInterval);
}

// After kIdleFlushDelay without new entries, flushes the log's and the state's memtables to free
// memory.
void Flusher::OnTick() {
  if (core_.log().last_index() != last_index_) {
    last_index_ = core_.log().last_index();
    last_append_at_ = loop_.Now();
  } else if (loop_.Now() - last_append_at_ >= kIdleFlushDelay) {
    last_append_at_ = absl::InfiniteDuration();
    // Leave room for the state's flush, which may run at the same time.
    const uint64_t bytes = core_.log().bytes() + parts_.machine->unflushed_bytes();
    if (log_.Memory().write_buffers >= kIdleBufferBytes && HasRoomFor(bytes)) log_.ReleaseBuffers();
  }
  data_bytes_ = parts_.machine->data_bytes();
  keys_ = parts_.machine->keys();
  core_.SetDataBytes(data_bytes_);
  FlushIfDue(/*log_full=*/false);
  ReportSlowFollowers();
}

void Flusher::ReportSlowFollowers() {
  const absl::Duration now = loop_.Now();
  if (now < next_slow_report_) return;
  const raft::Log& log = core_.log();
  for (const raft::FollowerStatus& follower : core_.Followers()) {
    // Consider only reachable followers that asked to pause and can still catch up from the log.
    if (follower.flow == raft::Flow::kOpen || !follower.active || follower.match < log.base().index)
      continue;
    const uint64_t behind = log.BytesIn(std::min(follower.match, core_.commit()), core_.commit());
    if (behind < options_.raft.max_log_bytes / 4) continue;
    spdlog::warn(
        "member {:x} is {} bytes behind because it is waiting for its disk; if this warning "
        "repeats, the disk is too slow for the load",
        follower.id, behind);
    next_slow_report_ = now + kSlowReportInterval;
  }
}

}  // namespace kv
