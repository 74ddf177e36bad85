// A sequence whose tasks can block in virtual time, while all other loops go on. It has a stack of
// its own, but no thread, so runs stay deterministic.
#pragma once

#include <ucontext.h>

#include <deque>
#include <memory>

#include "tests/sim/scheduler.h"

namespace kv::sim {

class ABSL_LOCKABLE BlockingSequence final : public Loop {
 public:
  explicit BlockingSequence(SimRuntime* runtime);
  ~BlockingSequence() override { Stop(); }

  // Blocks the running task, which must belong to such a sequence and hold no mutex. Returns false
  // as soon as the sequence is stopped.
  static bool Block(Time span);

  void Stop() override;  // Lets a blocked task run to its end.
  void Post(Task task) override { loop_.Post(Queued(std::move(task))); }
  void PostAfter(absl::Duration delay, Task task) override {
    loop_.PostAfter(delay, Queued(std::move(task)));
  }
  void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() override { loop_.AssertCurrent(); }

 private:
  static void RunTasks();
  Task Queued(Task task);
  void Enter();

  SimLoop loop_;
  std::deque<Task> due_;  // The first one is running or blocked.
  bool stopped_ = false;
  const std::unique_ptr<char[]> stack_;
  ucontext_t inside_{};
  ucontext_t outside_{};
};

}  // namespace kv::sim
