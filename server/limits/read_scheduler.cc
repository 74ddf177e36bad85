#include "server/limits/read_scheduler.h"

#include <algorithm>
#include <condition_variable>
#include <vector>

#include "absl/time/time.h"

namespace kv::api {
namespace {

// The most point reads posted to the pool at once. Bounds the wait of probes and watchers there.
constexpr int kPointTasksMax = 16;
// Point reads pause while more than this many response bytes wait for the network threads, because
// the clients' memory budget does not count those bytes yet.
constexpr size_t kQueuedResponseBytesMax = size_t{8} << 20;
constexpr absl::Duration kPointReadPause = absl::Milliseconds(1);
constexpr int kDeferredMax = 32;  // TakePointRead gives up after this many skipped reads.

constexpr absl::Duration kTimeSlice = absl::Milliseconds(10);
constexpr size_t kLongReadsWaitingMax = 20'000;

}  // namespace

// A long read that has begun. It is on the stack of its thread.
struct ReadScheduler::LongRead {
  ConnectionId connection;
  uint64_t number = 0;       // Reads are numbered in the order in which they begin.
  absl::Duration slice_end;  // The uptime at which the time slice ends.
  bool ended = false;        // The read no longer counts as running or paused.
  std::condition_variable wake = {};
};

ReadScheduler::ReadScheduler(Parts parts)
    : parts_(std::move(parts)), long_reads_(kLongReadsWaitingMax) {}

void ReadScheduler::Post(Request request, Task task) {
  std::vector<Waiting> shed;  // Destroyed after the unlock, because that runs their callbacks.
  const MutexLock lock(mutex_);
  if (stopped_) return;
  const ConnectionId connection = request.connection;
  if (request.kind == Kind::kLong) {
    shed = long_reads_.Push({{std::move(request), std::move(task)}, connection});
    for (const Waiting& read : shed) {
      if (read.paused != nullptr) Wake(*read.paused, /*ended=*/true);
    }
    return StartLongReads();
  }
  if (request.must_wait) ++paced_;
  point_reads_.Push({{std::move(request), std::move(task)}, connection});
  if (point_tasks_ == kPointTasksMax) return;
  ++point_tasks_;
  parts_.point_pool->Post([this] { RunPointRead(); });
}

void ReadScheduler::DropAbandoned() {
  std::vector<Waiting> abandoned;  // They are destroyed after the mutex is released.
  const MutexLock lock(mutex_);
  abandoned = long_reads_.RemoveIf(
      [](const Waiting& read) { return read.paused == nullptr && !read.request.client_waits(); });
}

void ReadScheduler::Stop() {
  FairQueue<Waiting> point_reads;  // Both queues are destroyed after the mutex is released.
  FairQueue<Waiting> long_reads;
  const MutexLock lock(mutex_);
  stopped_ = true;
  std::swap(point_reads, point_reads_);
  std::swap(long_reads, long_reads_);
  while (!paused_.empty()) Wake(*paused_.begin()->second, /*ended=*/true);
}

void ReadScheduler::RunPointRead() {
  const bool has_room = parts_.queued_response_bytes() <= kQueuedResponseBytesMax;
  std::optional<Waiting> read;
  {
    const MutexLock lock(mutex_);
    if (point_reads_.empty()) {
      --point_tasks_;
      return;
    }
    if (has_room) read = TakePointRead();
  }
  if (!read) return parts_.point_pool->PostAfter(kPointReadPause, [this] { RunPointRead(); });
  std::move(read->task)(std::cref(read->request.client_waits));
  parts_.point_pool->Post([this] { RunPointRead(); });
}

std::optional<ReadScheduler::Waiting> ReadScheduler::TakePointRead() {
  for (int deferred = 0; deferred < kDeferredMax; ++deferred) {
    const Request& next = point_reads_.front().item.request;
    if (!next.must_wait || !next.must_wait()) {
      if (next.must_wait) --paced_;
      return point_reads_.Pop();
    }
    point_reads_.Defer(next.connection);
  }
  return std::nullopt;
}

void ReadScheduler::StartLongReads() {
  while (running_ < parts_.running_max && !long_reads_.empty()) {
    Waiting next = long_reads_.Pop();
    ++running_;
    if (next.paused != nullptr) {
      Wake(*next.paused, /*ended=*/false);
      continue;
    }
    if (running_ + paused_.size() > kThreadsPerRunningRead * parts_.running_max) EndOldest();
    parts_.long_pool->Post([this, next = std::move(next), number = ++last_number_]() mutable {
      RunLongRead(std::move(next), number);
    });
  }
}

void ReadScheduler::RunLongRead(Waiting waiting, uint64_t number) {
  LongRead read{waiting.request.connection, number, parts_.runtime->Uptime() + kTimeSlice};
  std::move(waiting.task)([&] { return waiting.request.client_waits() && Continue(read); });
  waiting.task = nullptr;  // Frees what the read holds before the next one begins.
  const MutexLock lock(mutex_);
  if (!read.ended) --running_;
  long_reads_.Defer(read.connection);
  StartLongReads();
}

bool ReadScheduler::Continue(LongRead& read) {
  if (read.ended) return false;
  if (parts_.runtime->Uptime() < read.slice_end) return true;
  const MutexLock lock(mutex_);
  // Yield. Requeue the read ahead of its connection's new reads, so that one connection never holds
  // more than `running_max` threads.
  long_reads_.PushFront({{.request = {}, .paused = &read}, read.connection});
  long_reads_.Defer(read.connection);
  paused_[read.number] = &read;
  --running_;
  StartLongReads();
  while (paused_.contains(read.number)) mutex_.Await(read.wake);
  read.slice_end = parts_.runtime->Uptime() + kTimeSlice;
  return !read.ended;
}

void ReadScheduler::Wake(LongRead& read, bool ended) {
  paused_.erase(read.number);
  read.ended = ended;
  read.wake.notify_one();
}

void ReadScheduler::EndOldest() {
  std::map<uint64_t, int> counts;  // The number of paused reads of each client.
  for (const auto& [number, read] : paused_) ++counts[read->connection.client];
  const auto count = [&counts](const auto& read) { return counts[read.second->connection.client]; };
  LongRead* const oldest = std::ranges::max_element(paused_, {}, count)->second;
  long_reads_.RemoveIf([oldest](const Waiting& read) { return read.paused == oldest; });
  Wake(*oldest, /*ended=*/true);
}

}  // namespace kv::api
