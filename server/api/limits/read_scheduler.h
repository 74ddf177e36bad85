// Schedules client reads that may block on the disk. A read that can't run yet waits in a
// FairQueue, where it holds only its request, and is never evicted to make room for newer reads.
//
// A point read reads a few keys. Point reads have their own threads, so they never wait behind long
// reads, such as lists and hashes of all keys.
//
// Any other read counts as short until it has run for 2 ms or needs 1 MiB. From then on it is long
// and needs one of a few slots, because it holds a thread and a partial result. Long reads run in
// 10 ms time slices, and pause while the client memory budget has no room for their response.
//
//   new ──▶ short ──────── done ───────────────────────────────▶ response
//             │ long, and a slot is free ──▶ runs, pauses ──▶ response
//             │                                   ▲
//             └ no slot, or no room ──▶ backlog ──┘
//
// The number of running reads is normally limited by the CPUs. That limit rises while short reads
// wait for the disk, because they then leave their CPUs idle.
//
// A read that moves to the backlog discards its partial result and restarts later, at most once.
// The backlog gets only every other turn, so short reads don't wait for it to drain. Time slices
// never expire in the simulation, where time stands still during a task.
#pragma once

#include <google/protobuf/message.h>

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <type_traits>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "base/runtime/completion.h"
#include "base/runtime/fair_queue.h"
#include "base/runtime/runtime.h"
#include "server/api/rpc/call.h"
#include "server/api/rpc/errors.h"
#include "server/net/http/call_context.h"

namespace kv::api {

// A read calls this every few milliseconds, on its own thread. The call blocks while the read is
// paused. If it returns false, the read must end.
struct ShouldContinue {
  bool operator()() const { return ask(std::nullopt); }
  // Like operator(), but also charges the response built so far to the client's memory budget.
  // `bytes` is the total size. A read that expects to be long should start by calling
  // Hold(ReadScheduler::kLongReadBytes).
  bool Hold(size_t bytes) const { return ask(bytes); }
  // Like Hold, but takes the increase in size, and checks with the scheduler only every 256 KiB.
  bool Grow(size_t more) const {
    constexpr size_t kStep = 256 << 10;
    const size_t steps_before = grown / kStep;
    grown += more;
    if (grown / kStep == steps_before) return true;
    return Hold(grown);
  }

  std::function<bool(std::optional<size_t> bytes)> ask;
  mutable size_t grown = 0;
};

// Thread-safe. Call Stop, then stop both pools, then destroy the scheduler.
class ReadScheduler {
 public:
  static constexpr size_t kLongReadBytes = size_t{1} << 20;

  struct Limits {
    // Returns the limits for a member with this many CPUs and this client memory budget.
    static Limits For(uint64_t processors, size_t memory_bytes);
    int point_pool_threads() const { return static_cast<int>(disk_reads_max); }
    int long_pool_threads() const;

    size_t running_max = 1;      // How many reads on the long pool may use a CPU at once.
    size_t disk_reads_max = 16;  // How many reads may wait for the disk at once, in each pool.
  };

  struct Parts {
    Runtime* runtime = nullptr;
    Executor* point_pool = nullptr;  // It may run other work too.
    Executor* long_pool = nullptr;
    Limits limits = {};
  };
  explicit ReadScheduler(Parts parts) : parts_(parts) {}

  enum class Kind { kPoint, kLong };  // A kLong read may still turn out to be short.
  struct Request {
    Kind kind = Kind::kLong;
    ConnectionId connection;
    ClientWaits client_waits;
    Phases* phases = nullptr;  // If set, receives the read's duration, including pauses.
    std::weak_ptr<CallMemory> memory = {};
    // The size of the response, if known in advance. The read then waits in the backlog until the
    // memory budget has room for it, and is never restarted.
    std::optional<size_t> known_bytes = std::nullopt;
  };
  static Request Long(const Call& call) {
    return {Kind::kLong, call.connection, call.client_waits, call.phases, call.memory};
  }

  // Calls `read(const ShouldContinue&)` on a pool thread, and passes its Status or StatusOr to
  // `done`. If the read is restarted, `read` runs twice and the first result is dropped. `done`
  // gets an error instead if the client has left or the scheduler has stopped.
  template <typename Function,
            typename Result = std::invoke_result_t<Function&, const ShouldContinue&>>
  void Run(Request request, Function read, typename Completion<Result>::Done done) {
    Task task = [read = std::move(read),
                 completion = Completion<Result>(std::move(done), stopped_error_)](
                    const ShouldContinue* should_continue, MayAnswer may_answer) mutable {
      Result result = should_continue != nullptr ? read(*should_continue) : Result(CanceledError());
      if (may_answer(SizeOf(result))) completion.Answer(std::move(result));
    };
    Post(std::move(request), std::move(task));
  }

  // Fails all queued, paused and future reads.
  void Stop();

 private:
  struct Read;
  using ReadPtr = std::shared_ptr<Read>;
  using MayAnswer = absl::FunctionRef<bool(size_t response_bytes)>;
  // The first argument is null if the client has left.
  using Task = absl::AnyInvocable<void(const ShouldContinue*, MayAnswer)>;

  static size_t SizeOf(const absl::Status&) { return 0; }
  template <typename Value>
  static size_t SizeOf(const absl::StatusOr<Value>& result) {
    if constexpr (std::is_base_of_v<google::protobuf::Message, Value>) {
      return result.ok() ? result->ByteSizeLong() : 0;
    } else if constexpr (requires { result->bytes.size(); }) {
      return result.ok() ? result->bytes.size() : 0;
    } else if constexpr (requires { result->response_bytes(); }) {
      return result.ok() ? result->response_bytes() : 0;
    } else {
      return 0;
    }
  }

#define KV_LOCKED ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_)
  void Post(Request request, Task task);
  void Enqueue(ReadPtr read);
  void RunPointRead();
  bool Execute(Read& read);
  void RunLongRead(ReadPtr read);
  bool Continue(Read& read, std::optional<size_t> bytes);
  static bool ContinuePointRead(Read& read, std::optional<size_t> bytes);
  bool MayRunAnother() const KV_LOCKED {
    return running_ < parts_.limits.running_max + disk_reads_;
  }
  void Dispatch() KV_LOCKED;
  std::optional<ReadPtr> TakeNext() KV_LOCKED;
  bool MayBegin(const Read& read) const KV_LOCKED;
  bool MayGrow(const Read& read) const KV_LOCKED;
  void BeginLongRead(Read& read) KV_LOCKED;
  void Grow(Read& read) KV_LOCKED;
#undef KV_LOCKED

  const Parts parts_;
  const absl::Status stopped_error_ = ToStatus(Error::kStopped);

  // The queues need no limit of their own, because the client memory budget bounds them.
  Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  FairQueue<ReadPtr> point_reads_ ABSL_GUARDED_BY(mutex_);
  int point_tasks_ ABSL_GUARDED_BY(mutex_) = 0;  // RunPointRead calls that are queued or running.
  FairQueue<ReadPtr> ready_ ABSL_GUARDED_BY(mutex_);  // New reads, and paused ones.
  FairQueue<ReadPtr> backlog_ ABSL_GUARDED_BY(mutex_);
  bool backlog_is_next_ ABSL_GUARDED_BY(mutex_) = false;
  bool poll_posted_ ABSL_GUARDED_BY(mutex_) = false;  // A timer will call Dispatch.
  size_t running_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t disk_reads_ ABSL_GUARDED_BY(mutex_) = 0;     // How many may run on top of running_max.
  std::vector<Read*> slots_ ABSL_GUARDED_BY(mutex_);  // The long reads that are running or paused.
  // Under memory pressure, only this read may grow. Otherwise several reads could fill the budget
  // before any of them has a complete response to send.
  const Read* growing_read_ ABSL_GUARDED_BY(mutex_) = nullptr;
};

}  // namespace kv::api
