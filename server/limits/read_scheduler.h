// Runs the reads of clients that may block on the disk. Reads wait in a FairQueue.
//
// A point read reads a few keys. Point reads have their own threads, so they never wait behind long
// reads, such as lists and hashes of all keys.
//
// A long read runs for a time slice of 10 ms. Then it pauses if reads of other connections wait. A
// paused read keeps its thread and its partial result. If a new read finds no free thread, the
// scheduler aborts the oldest paused read of the client with the most paused reads. In the
// simulation no read pauses, because time does not pass during a task.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <type_traits>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "base/mutex.h"
#include "server/http/call_context.h"
#include "server/rpc/errors.h"
#include "server/runtime/completion.h"
#include "server/runtime/fair_queue.h"
#include "server/runtime/runtime.h"

namespace kv::api {

// A long read calls this every few milliseconds, on its own thread. The call blocks while the read
// is paused. If it returns false, the read must end.
using ShouldContinue = std::function<bool()>;

// Thread-safe. Call Stop, then stop both pools, then destroy the scheduler.
class ReadScheduler {
 public:
  static constexpr int kThreadsPerRunningRead = 4;  // One thread runs, and three hold paused reads.

  struct Parts {
    Runtime* runtime = nullptr;
    Executor* point_pool = nullptr;  // The pool may be shared with other work.
    Executor* long_pool = nullptr;   // It needs kThreadsPerRunningRead * running_max threads.
    size_t running_max = 1;          // Long reads that run at the same time.
    // Returns the bytes of the responses that wait for the network threads.
    std::function<size_t()> queued_response_bytes = [] { return size_t{0}; };
  };
  explicit ReadScheduler(Parts parts);

  enum class Kind { kPoint, kLong };
  struct Request {
    Kind kind = Kind::kLong;
    ConnectionId connection;
    ClientWaits client_waits;
    Phases* phases = nullptr;  // Gets the duration of the read, with its pauses. May be null.
    // While this returns true, a point read does not begin, nor do later ones of its connection.
    std::function<bool()> must_wait = nullptr;
  };
  static Request Long(const Call& call) {
    return {Kind::kLong, call.connection, call.client_waits, call.phases};
  }

  // Calls `read(const ShouldContinue&)` on a reading thread, and passes its Status or StatusOr to
  // `done`. Passes an error instead if the client has left or the queue has shed the read.
  template <typename Read, typename Result = std::invoke_result_t<Read&, const ShouldContinue&>>
  void Run(Request request, Read read, typename Completion<Result>::Done done) {
    Task task = [runtime = parts_.runtime, phases = request.phases,
                 client_waits = request.client_waits, read = std::move(read),
                 completion = Completion<Result>(std::move(done), shed_error_)](
                    const ShouldContinue& should_continue) mutable {
      const absl::Duration began = runtime->Uptime();
      Result result = client_waits() ? read(should_continue) : Result(CanceledError());
      if (phases != nullptr) phases->read_ms += Millis(runtime->Uptime() - began);
      completion.Answer(std::move(result));
    };
    Post(std::move(request), std::move(task));
  }

  // Drops the queued long reads of clients that no longer wait, because no budget counts their
  // memory. Call it before queuing a read that holds much more memory than its request.
  void DropAbandoned();

  // Whether point reads with `must_wait` are queued.
  bool has_paced_reads() const { return paced_.load(std::memory_order_relaxed) > 0; }

  // Refuses all reads that wait, and all later ones. Ends the paused ones.
  void Stop();

 private:
  struct LongRead;
  using Task = absl::AnyInvocable<void(const ShouldContinue&) &&>;
  struct Waiting {
    Request request;
    Task task = nullptr;         // Set for a new read.
    LongRead* paused = nullptr;  // Set for a long read that has begun.
  };

  void Post(Request request, Task task);
  void RunPointRead();
  std::optional<Waiting> TakePointRead() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void StartLongReads() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void RunLongRead(Waiting waiting, uint64_t number);
  bool Continue(LongRead& read);
  void Wake(LongRead& read, bool ended) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void EndOldest() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const Parts parts_;
  const absl::Status shed_error_ = ToStatus(Error::kTooManyRequests);
  std::atomic<size_t> paced_ = 0;  // Waiting point reads that have `must_wait`.

  Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  FairQueue<Waiting> point_reads_ ABSL_GUARDED_BY(mutex_);  // The memory budget bounds it.
  int point_tasks_ ABSL_GUARDED_BY(mutex_) = 0;  // Calls of RunPointRead that are posted or run.
  FairQueue<Waiting> long_reads_ ABSL_GUARDED_BY(mutex_);
  size_t running_ ABSL_GUARDED_BY(mutex_) = 0;
  std::map<uint64_t, LongRead*> paused_ ABSL_GUARDED_BY(mutex_);  // The key is LongRead::number.
  uint64_t last_number_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace kv::api
