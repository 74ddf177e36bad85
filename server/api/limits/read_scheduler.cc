#include "server/api/limits/read_scheduler.h"

#include <algorithm>
#include <condition_variable>

#include "absl/time/time.h"
#include "base/coverage.h"
#include "server/net/http/client_memory.h"

namespace kv::api {
namespace {

constexpr absl::Duration kLongReadThreshold = absl::Milliseconds(2);
// The slots for long reads. Any client may take the shared ones, while the rest are reserved for
// clients that hold none.
constexpr size_t kSlotsPerRunningRead = 11;
constexpr size_t kSharedSlotsPerRunningRead = 4;
constexpr absl::Duration kTimeSlice = absl::Milliseconds(10);
constexpr absl::Duration kMemoryPollInterval = absl::Milliseconds(5);

}  // namespace

// The state of a read, from its arrival to its response. While the read runs, only its own thread
// changes this state.
struct ReadScheduler::Read : std::enable_shared_from_this<Read> {
  Read(Request from, Task run)
      : request(std::move(from)),
        task(std::move(run)),
        known_long(request.known_bytes.has_value()),
        bytes(request.known_bytes.value_or(0)) {}

  // Whether the budget would be under pressure once the read holds `bytes`.
  bool CausesMemoryPressure() const {
    return held.under_pressure(static_cast<int64_t>(bytes) - static_cast<int64_t>(held.bytes()));
  }

  const Request request;
  Task task;
  HeldMemory held{request.memory};
  // Whether the read is known to be slow or large. Such a read is never restarted.
  bool known_long;
  size_t bytes;  // The memory that the read holds, or waits for.
  bool paused = false;
  bool stopped = false;  // If set, ShouldContinue returns false.
  int checks = 0;        // How often the read has called ShouldContinue.
  absl::Duration slice_began;
  std::condition_variable wake;
};

ReadScheduler::Limits ReadScheduler::Limits::For(uint64_t processors, size_t memory_bytes) {
  // A running read holds a page, a scan cache and RocksDB's blocks before it is charged for them.
  // Keep that within a quarter of the budget.
  constexpr size_t kBudgetBytesPerRead = 16 * kLongReadBytes;
  const size_t affordable = memory_bytes / kBudgetBytesPerRead;
  // Leave one CPU for the event loops, so that range reads can't starve writes. A read that waits
  // for the disk holds less memory, and 16 of them saturate a typical cloud volume.
  return {.running_max = std::max<size_t>(std::min<size_t>(processors - 1, affordable), 2),
          .disk_reads_max = std::clamp<size_t>(2 * affordable, 4, 16)};
}

int ReadScheduler::Limits::long_pool_threads() const {
  // A paused read keeps its thread, so each slot needs one.
  return static_cast<int>((kSlotsPerRunningRead + 1) * running_max + disk_reads_max);
}

void ReadScheduler::Post(Request request, Task task) {
  Enqueue(std::make_shared<Read>(std::move(request), std::move(task)));
}

void ReadScheduler::Enqueue(ReadPtr read) {
  const size_t bytes = WaitingBytes(read->request.memory);
  const ConnectionId connection = read->request.connection;
  const bool is_point = read->request.kind == Kind::kPoint && !read->known_long;
  std::vector<ReadPtr> abandoned;  // Destroyed after the unlock, because that runs their callbacks.
  const MutexLock lock(mutex_);
  if (stopped_) return;
  FairQueue<ReadPtr>& long_pool_queue = read->known_long ? backlog_ : ready_;
  FairQueue<ReadPtr>& queue = is_point ? point_reads_ : long_pool_queue;
  abandoned = queue.Sweep(
      [](const ReadPtr& each) { return !each->paused && !each->request.client_waits(); });
  queue.Push({std::move(read), connection, /*cost=*/1, bytes});
  if (!is_point) return Dispatch();
  // Post no more than the pool can run, so that probes and watchers don't queue behind them.
  if (point_tasks_ == parts_.limits.point_pool_threads()) return;
  ++point_tasks_;
  parts_.point_pool->Post([this] { RunPointRead(); });
}

void ReadScheduler::Stop() {
  std::vector<FairQueue<ReadPtr>> queues;  // They are destroyed after the mutex is released.
  const MutexLock lock(mutex_);
  stopped_ = true;
  for (auto* queue : {&point_reads_, &ready_, &backlog_})
    queues.push_back(std::exchange(*queue, {}));
  for (Read* read : slots_) read->wake.notify_one();
}

void ReadScheduler::RunPointRead() {
  ReadPtr read;
  {
    const MutexLock lock(mutex_);
    if (point_reads_.empty()) {
      --point_tasks_;
      return;
    }
    read = point_reads_.Pop();
  }
  if (!Execute(*read)) Enqueue(std::move(read));
  parts_.point_pool->Post([this] { RunPointRead(); });
}

// Runs the read, and responds. Returns false if the read must go to the backlog instead.
bool ReadScheduler::Execute(Read& read) {
  const absl::Duration began = parts_.runtime->Uptime();
  read.slice_began = began;
  const ShouldContinue should_continue{[this, &read](auto bytes) { return Continue(read, bytes); }};
  bool answers = false;
  read.task(read.request.client_waits() ? &should_continue : nullptr, [&](size_t response_bytes) {
    if (Phases* phases = read.request.phases)
      phases->read_ms += Millis(parts_.runtime->Uptime() - began);
    read.held.Resize(0);  // From here on, the transport charges the response to the budget.
    if (!read.stopped) read.bytes = response_bytes;
    // Discard the result if the scheduler interrupted the read or has no memory for the response. A
    // read that is known to be long never restarts, so it always responds.
    answers = read.known_long || (!read.stopped && read.held.MayRespond(read.bytes));
    return answers;
  });
  if (answers) return true;
  COVER("reads.backlog");
  read.known_long = true;
  read.stopped = false;
  return false;
}

void ReadScheduler::RunLongRead(ReadPtr read) {
  const uint64_t sleeps = parts_.runtime->ThreadSleeps();
  const bool answered = Execute(*read);
  // A long read also sleeps while it is paused, so only a short one is evidence of a slow disk.
  const bool waited = !read->known_long && parts_.runtime->ThreadSleeps() != sleeps;
  if (answered) read->task = nullptr;  // Frees what the read holds before the next one begins.
  {
    const MutexLock lock(mutex_);
    --running_;
    if (waited && disk_reads_ < parts_.limits.disk_reads_max) ++disk_reads_;
    if (!waited && disk_reads_ > 0) --disk_reads_;
    std::erase(slots_, read.get());
    if (growing_read_ == read.get()) growing_read_ = nullptr;
    ready_.Defer(read->request.connection);
    Dispatch();
  }
  if (!answered) Enqueue(std::move(read));
}

// A point read is never paused. Many run at once, though, so a large one moves to the backlog if
// memory is short.
bool ReadScheduler::ContinuePointRead(Read& read, std::optional<size_t> bytes) {
  if (read.known_long || bytes.value_or(0) < kLongReadBytes) return true;
  read.bytes = *bytes;
  read.stopped = read.CausesMemoryPressure();
  if (!read.stopped) read.held.Resize(read.bytes);
  return !read.stopped;
}

// Implements ShouldContinue. Blocks while the read is paused.
bool ReadScheduler::Continue(Read& read, std::optional<size_t> bytes) {
  if (read.stopped || !read.request.client_waits()) return false;
  if (read.request.kind == Kind::kPoint) return ContinuePointRead(read, bytes);
  read.bytes = bytes.value_or(read.bytes);
  ++read.checks;
  const bool is_first_check = read.checks == 1;
  const bool grows = read.bytes >= kLongReadBytes && read.bytes > read.held.bytes();
  const absl::Duration time = parts_.runtime->Uptime() - read.slice_began;
  const absl::Duration time_max = read.known_long ? kTimeSlice : kLongReadThreshold;
  // Ignore the time at the first check, because a busy machine can delay even a short read.
  if (!grows && (is_first_check || time < time_max)) {
    read.held.Resize(read.bytes);
    return true;
  }
  const MutexLock lock(mutex_);
  if (!read.known_long) {
    // A read that calls Hold(kLongReadBytes) as its first check announces that it will be long. It
    // loses no work by restarting, so move it to the backlog if other reads are waiting.
    const bool others_wait = !ready_.empty() || !backlog_.empty();
    const bool yields = is_first_check && read.bytes == kLongReadBytes && others_wait;
    read.stopped = yields || !MayBegin(read);
    if (!read.stopped) BeginLongRead(read);
    return !read.stopped;
  }
  if (time < kTimeSlice && MayGrow(read)) {
    Grow(read);
    return true;
  }
  // Pause the read. Queue it as if it came from a separate connection, so that it doesn't block the
  // short reads of its real connection.
  read.paused = true;
  if (!stopped_) ready_.Push({read.shared_from_this(), {read.request.connection.client, &read}});
  --running_;
  if (disk_reads_ > 0) --disk_reads_;  // Long reads must not inherit the extra turns.
  Dispatch();
  while (read.paused && !stopped_) mutex_.Await(read.wake);
  if (read.paused) {  // Woken by Stop, not by Dispatch.
    read.paused = false;
    ++running_;
  }
  read.slice_began = parts_.runtime->Uptime();
  read.stopped = stopped_;
  return !read.stopped && read.request.client_waits();
}

void ReadScheduler::Dispatch() {
  while (MayRunAnother()) {
    std::optional<ReadPtr> next = TakeNext();
    if (!next) break;
    ++running_;
    Read& read = **next;
    if (read.paused) {
      read.paused = false;
      Grow(read);
      read.wake.notify_one();
      continue;
    }
    if (read.known_long) BeginLongRead(read);
    parts_.long_pool->Post(
        [this, next = *std::move(next)]() mutable { RunLongRead(std::move(next)); });
  }
  // Nothing notifies the scheduler when memory is freed, so it polls.
  const bool waits_for_memory = MayRunAnother() && (!ready_.empty() || !backlog_.empty());
  if (!waits_for_memory || poll_posted_) return;
  poll_posted_ = true;
  parts_.point_pool->PostAfter(kMemoryPollInterval, [this] {
    const MutexLock lock(mutex_);
    poll_posted_ = false;
    Dispatch();
  });
}

std::optional<ReadScheduler::ReadPtr> ReadScheduler::TakeNext() {
  const auto may_run = [this](const ReadPtr& read) ABSL_NO_THREAD_SAFETY_ANALYSIS {
    if (!read->known_long || !read->request.client_waits()) return true;
    return read->paused ? MayGrow(*read) : MayBegin(*read);
  };
  for (int tries = 0; tries < 2; ++tries) {  // Try both queues, alternating which goes first.
    FairQueue<ReadPtr>& queue = backlog_is_next_ ? backlog_ : ready_;
    backlog_is_next_ = !backlog_is_next_;
    if (std::optional<ReadPtr> next = queue.PopFirst(may_run)) return next;
  }
  return std::nullopt;
}

// Whether the read can start running as a long read, which takes a slot and memory for its
// response. A client that holds no slot gets a higher slot limit, so that it doesn't have to wait
// for other clients' reads to finish.
bool ReadScheduler::MayBegin(const Read& read) const {
  const ConnectionId own = read.request.connection;
  size_t client_slots = 0;
  size_t connection_slots = 0;
  for (const Read* other : slots_) {
    if (other->request.connection.client == own.client) ++client_slots;
    if (other->request.connection == own) ++connection_slots;
  }
  const size_t slots = client_slots == 0 ? kSlotsPerRunningRead : kSharedSlotsPerRunningRead;
  const bool has_slot = slots_.size() < slots * parts_.limits.running_max &&
                        connection_slots < parts_.limits.running_max;
  return (has_slot || read.request.kind == Kind::kPoint) && read.held.MayRespond(read.bytes) &&
         MayGrow(read);
}

bool ReadScheduler::MayGrow(const Read& read) const {
  if (read.bytes < kLongReadBytes || read.bytes <= read.held.bytes()) return true;
  if (!read.held.HasRoom(read.bytes)) return false;
  return growing_read_ == nullptr || growing_read_ == &read || !read.CausesMemoryPressure();
}

void ReadScheduler::BeginLongRead(Read& read) {
  read.known_long = true;
  if (read.request.kind == Kind::kLong) slots_.push_back(&read);
  Grow(read);
}

// Charges the memory that the read has asked for.
void ReadScheduler::Grow(Read& read) {
  if (!read.request.client_waits()) return;
  if (growing_read_ == nullptr && read.bytes >= kLongReadBytes && read.CausesMemoryPressure())
    growing_read_ = &read;
  read.held.Resize(read.bytes);
}

}  // namespace kv::api
