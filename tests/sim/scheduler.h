// Virtual time for a simulated cluster: one event queue for all of its processes.
//
// Time is counted in whole nanoseconds and moves only from one event to the next. Every delay is
// drawn from the seed. So each order of events that real threads can produce occurs under some
// seed, and a seed always replays the same run. To keep that true, use integers only, and draw at
// most one random number per statement: compilers differ in the order of evaluating arguments.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/runtime/runtime.h"
#include "server/raft/random.h"

namespace kv::sim {

using Time = int64_t;  // Nanoseconds since the run began.
inline constexpr Time kMicrosecond = 1'000;
inline constexpr Time kMillisecond = 1'000'000;
inline constexpr Time kSecond = 1'000'000'000;

// A random delay between `least` and `least + spread`. In `tail_permille` of 1000 cases up to
// `tail` is added.
struct Delay {
  Time least = kMicrosecond;
  Time spread = 20 * kMicrosecond;
  uint64_t tail_permille = 0;
  Time tail = 0;
  // For loops only: in so many of 1000 cases an idle loop runs a posted task immediately, before
  // time moves on.
  uint64_t at_once_permille = 0;
};

// The most work of one task of a raft loop (Scheduler::work): a batch of 1024 responses, and the
// messages to other members.
inline constexpr uint64_t kRaftWorkMax = 1500;
// A use of a database that may wait for the disk is more than that.
inline constexpr uint64_t kDiskWork = 1'000'000;

class SimLoop;

// Thrown within a task of a loop, where a real process would exit at once. The scheduler then runs
// no further task of that process. Unlike a real exit, the exception runs the destructors of the
// task. It must not be thrown in a BlockingSequence, which has a stack of its own.
struct ProcessExit {
  std::string reason;
};

// The event queue, the virtual clock and the random generator of a run. Single-threaded.
class Scheduler {
 public:
  explicit Scheduler(uint64_t seed) : chance_(seed) {}
  ~Scheduler();
  Scheduler(const Scheduler&) = delete;
  Scheduler& operator=(const Scheduler&) = delete;

  Time now() const { return now_; }
  uint64_t Draw() { return chance_.Next(); }
  uint64_t Below(uint64_t bound) { return chance_.Below(bound); }
  bool Permille(uint64_t chance) { return chance > 0 && chance_.Below(1000) < chance; }
  Time Draw(const Delay& delay);

  // Schedules a task that belongs to no loop: of the network, a fault or a client.
  void At(Time when, Loop::Task task);
  void After(Time delay, Loop::Task task) { At(now_ + delay, std::move(task)); }

  bool RunOne();  // Runs the next event. False: the queue is empty.
  void RunFor(Time duration);
  // Runs until `happened` returns true; it is called after every event. False: `limit` has passed.
  bool RunUntil(const std::function<bool()>& happened, Time limit);

  // Called after every event that ran on a loop.
  using Observer = std::function<void(SimLoop&)>;
  void SetObserver(Observer observer) { observer_ = std::move(observer); }
  // Called instead of the Observer if the event has thrown ProcessExit.
  using ExitObserver = std::function<void(SimLoop&, std::string_view reason)>;
  void SetExitObserver(ExitObserver observer) { exit_observer_ = std::move(observer); }

  // The fastest clock that any process has had, in thousandths of virtual time.
  int64_t fastest_clock() const { return fastest_clock_; }

  // The work of the last event: one unit for each event that it has caused, and what AddWork adds.
  uint64_t work() const { return work_; }
  void AddWork(uint64_t units) { work_ += units; }

  SimLoop* current() const { return current_; }  // Null between the events of loops.
  uint64_t events() const { return events_; }
  // A hash over all events so far, in their order. Equal digests mean equal runs.
  uint64_t digest() const { return digest_; }
  void Note(uint64_t value);  // Adds to the digest.

 private:
  friend class SimLoop;
  friend class SimRuntime;
  struct Slot {
    Loop::Task task;
    SimLoop* loop = nullptr;
    uint64_t ticket = 0;  // 0: free.
    uint32_t before = kNone;
    uint32_t after = kNone;
  };
  struct Key {
    Time when = 0;
    uint64_t ticket = 0;
    uint32_t slot = 0;
    bool operator<(const Key& other) const {  // For a heap with the earliest event on top.
      return when != other.when ? when > other.when : ticket > other.ticket;
    }
  };
  // A task that runs after everything that is due at the current time. It lets several members
  // react to the same event at the same moment. Null loop: the loop has ended, or the task has run.
  struct Chained {
    SimLoop* loop = nullptr;
    Loop::Task task;
  };
  static constexpr uint32_t kNone = UINT32_MAX;
  // A limit, so that time passes even if the loops always have work.
  static constexpr size_t kChainMax = 64;

  // Tasks are passed by reference, here and in SimLoop: this path is hot, and a move costs calls.
  void Run(SimLoop* loop, Loop::Task&& task);  // Null task: ends a batch.
  void RunChain();
  uint32_t Insert(Time when, Loop::Task&& task, SimLoop* loop);
  void Push(Time when, uint32_t slot);
  Loop::Task Remove(uint32_t slot);

  raft::SplitMix64 chance_;
  Time now_ = 0;
  uint64_t tickets_ = 0;
  uint64_t events_ = 0;
  uint64_t work_ = 0;
  int64_t fastest_clock_ = 1000;
  uint64_t digest_ = 0;
  uint32_t loops_ = 0;
  std::vector<Slot> slots_;
  std::vector<uint32_t> free_;
  std::vector<Key> heap_;
  std::vector<Chained> chain_;
  SimLoop* current_ = nullptr;
  Observer observer_;
  ExitObserver exit_observer_;
};

// The loops of a member. Each kind has its own delays and can be held on its own.
// kFiles are the loops that flush, copy and compact the state.
enum class LoopKind : uint8_t { kRaft, kLog, kApply, kWork, kNode, kFiles };
inline constexpr size_t kLoopKinds = 6;

class SimRuntime;

// A loop of a simulated process. Its tasks run in the scheduler's queue.
class ABSL_LOCKABLE SimLoop final : public Loop {
 public:
  SimLoop(SimRuntime* runtime, LoopKind kind, bool ordered, std::function<void()> after_batch);
  ~SimLoop() override { Stop(); }

  void Stop() override;
  void Post(Task task) override;
  void PostAfter(absl::Duration delay, Task task) override;
  void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() override;

  LoopKind kind() const { return kind_; }
  SimRuntime& runtime() const { return *runtime_; }

 private:
  friend class Scheduler;
  friend class SimRuntime;
  void Enqueue(Time when, Task&& task);
  bool TakesAtOnce();
  void Take(Task&& task, bool at_once);
  void EndBatchLater();
  bool held() const;
  void Resume();  // Schedules the tasks that waited while the loop was held, in their order.

  SimRuntime* const runtime_;
  Scheduler* const scheduler_;
  const LoopKind kind_;
  const bool ordered_;
  const std::function<void()> after_batch_;
  const uint32_t ordinal_;
  bool gone_ = false;
  bool batch_ends_ = false;
  Time last_ = 0;  // When the last queued task is due; an ordered loop runs later ones after it.
  uint32_t first_slot_ = Scheduler::kNone;
  std::deque<std::pair<uint32_t, uint64_t>> waiting_;  // Slot and ticket of tasks due while held.
};

// The Runtime of one simulated process: its loops, clock and random numbers.
class SimRuntime final : public Runtime {
 public:
  using Delays = std::array<Delay, kLoopKinds>;
  SimRuntime(Scheduler* scheduler, uint64_t seed, const Delays& delays)
      : scheduler_(scheduler), chance_(seed), delays_(delays) {}

  absl::Duration Uptime() override;
  uint64_t Random() override { return chance_.Next(); }
  using Runtime::NewLoop;
  std::unique_ptr<Loop> NewLoop(std::string_view name, LoopOptions options) override;
  std::unique_ptr<Loop> NewSequence(std::string_view name) override;
  std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads) override;

  // Sets the speed of this process's clock, in thousandths of virtual time.
  void SetClockRate(int64_t permille);
  // Pause stops the whole process, as SIGSTOP does. Hold stops one kind of loop, as a disk
  // operation that does not return.
  void Pause();
  void Continue();
  void Hold(LoopKind kind);
  void Release(LoopKind kind);
  bool paused() const { return paused_; }
  bool held(LoopKind kind) const { return held_[static_cast<size_t>(kind)]; }
  Delay& delay(LoopKind kind) { return delays_[static_cast<size_t>(kind)]; }

  Scheduler& scheduler() const { return *scheduler_; }
  void* owner = nullptr;  // Identifies the process to the scheduler's observer.

 private:
  friend class SimLoop;
  void ResumeLoops();

  Scheduler* const scheduler_;
  raft::SplitMix64 chance_;
  Delays delays_;
  std::vector<SimLoop*> loops_;
  bool paused_ = false;
  std::array<bool, kLoopKinds> held_{};
  int64_t rate_permille_ = 1000;
  Time rate_since_ = 0;
  Time uptime_then_ = 0;
};

}  // namespace kv::sim
