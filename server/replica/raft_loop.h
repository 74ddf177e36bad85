// The raft loop: the event loop on which the Raft core and the components of a Replica run.
//
// No task runs after Close, so tasks may safely use components that are destroyed afterwards. A
// single event can complete any number of requests, so the loop queues their callbacks ("answers")
// and runs them in short slices, sending heartbeats and votes in between.
#pragma once

#include <algorithm>
#include <atomic>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <utility>

#include "base/coverage.h"
#include "base/runtime/completion.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/phases.h"
#include "base/runtime/runtime.h"
#include "server/raft/core.h"

namespace kv {

class ABSL_LOCKABLE RaftLoop {
 public:
  // `after_batch` runs after each batch of tasks. `core` tells which entries are applied.
  RaftLoop(Runtime& runtime, const raft::Core& core, std::function<void()> after_batch);
  // Waits for the running task, and drops all other tasks and answers. Call it before destruction.
  void Stop();

  // Any thread may call the functions from here through AssertCurrent.
  absl::Duration Now() const { return runtime_.Uptime(); }  // Deadlines are values of this clock.
  absl::Duration TimeLeft(absl::Duration deadline) const {
    return std::max(deadline - Now(), absl::ZeroDuration());
  }
  void Post(auto task) { handle_->Post(UnlessClosed(std::move(task))); }
  // Returns a callback that posts `task` with its arguments. The callback may outlive the loop.
  auto Bind(auto task) { return OnLoop(handle_, UnlessClosed(std::move(task))); }
  void WakeUp();  // Makes `after_batch` run again.
  bool answers_delayed() const { return answers_delayed_.load(std::memory_order_relaxed); }
  const std::shared_ptr<LoopHandle>& handle() const { return handle_; }
  void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() { loop_->AssertCurrent(); }

  // Only the loop itself may call the remaining functions.
  void PostAfter(absl::Duration delay, auto task) {
    loop_->PostAfter(delay, UnlessClosed(std::move(task)));
  }
  // Wakes the loop at `due` or earlier. After an earlier wake-up, call WakeUpAt again.
  void WakeUpAt(absl::Duration due);

  // Queues a task that answers this many requests.
  void Answer(size_t requests, Loop::Task task) {
    answers_.emplace_back(requests, std::move(task));
  }
  template <typename Result>
  void Answer(Completion<Result>& completion, Result result) {
    if (!completion) return;
    Answer(/*requests=*/1, [waiting = std::move(completion), answer = std::move(result)]() mutable {
      waiting.Answer(std::move(answer));
    });
  }
  // Delivers `result` once this member has applied `index`, or at `deadline` if that is earlier.
  template <typename Result>
  void AnswerWhenApplied(Index index, absl::Duration deadline, Completion<Result>& completion,
                         Result result) {
    if (!completion || index <= core_.applied()) return Answer(completion, std::move(result));
    COVER("replica.answer_waits_for_own_apply");
    auto answer = [this, since = Now(), waiting = std::move(completion),
                   late = std::move(result)]() mutable {
      [[maybe_unused]] const absl::Duration waited = Now() - since;
      if constexpr (requires { late.phases; }) late.phases.apply_ms += Millis(waited);
      waiting.Answer(std::move(late));
    };
    parked_.emplace(index, Parked{deadline, std::move(answer)});
  }
  bool has_parked_answers() const { return !parked_.empty(); }
  void OnApplied();
  void OnTick();
  void RunSomeAnswers();
  // Runs all pending answers, including those that AnswerWhenApplied has parked. No task runs
  // afterwards.
  void Close();

 private:
  struct Parked {
    absl::Duration deadline;
    Loop::Task answer;
  };

  auto UnlessClosed(auto task) {
    return [this, run = std::move(task)](auto&&... arguments) mutable {
      if (!closed_) run(std::forward<decltype(arguments)>(arguments)...);
    };
  }

  Runtime& runtime_;
  const raft::Core& core_;
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  std::atomic<bool> answers_delayed_ = false;
  bool closed_ = false;
  absl::Duration wake_up_at_ = absl::InfiniteDuration();  // When the next timer of WakeUpAt fires.
  std::deque<std::pair<size_t, Loop::Task>> answers_;
  std::multimap<Index, Parked> parked_;
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
