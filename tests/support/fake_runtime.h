// A Runtime for tests: one thread, virtual time, a fixed order of tasks. Tasks run only within its
// Run functions.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/check.h"
#include "base/runtime/runtime.h"
#include "server/raft/random.h"

namespace kv::test {

class FakeRuntime final : public Runtime {
 public:
  explicit FakeRuntime(uint64_t seed = 1) : chance_(seed) {}

  absl::Duration Uptime() override { return now_; }
  uint64_t Random() override { return chance_.Next(); }
  using Runtime::NewLoop;
  std::unique_ptr<Loop> NewLoop(std::string_view, LoopOptions options) override {
    return std::make_unique<FakeLoop>(this, /*ordered=*/true, std::move(options.after_batch));
  }
  std::unique_ptr<Executor> NewWorkQueue(std::string_view, int) override {
    return std::make_unique<FakeLoop>(this, /*ordered=*/false, nullptr);
  }

  // Advances time to the next task and runs it. Returns false if there is none.
  bool RunOne() {
    if (tasks_.empty()) return false;
    auto next = tasks_.begin();
    now_ = std::max(now_, next->first.first);
    Item item = std::move(next->second);
    tasks_.erase(next);
    FakeLoop* before = std::exchange(current_, item.loop);
    if (item.task != nullptr) {
      std::move(item.task)();
      item.task = nullptr;
      item.loop->EndBatchLater();
    } else {
      item.loop->EndBatch();
    }
    current_ = before;
    return true;
  }
  void RunFor(absl::Duration duration) {
    absl::Duration end = now_ + duration;
    while (!tasks_.empty() && tasks_.begin()->first.first <= end) RunOne();
    now_ = end;
  }
  // Runs tasks until `happened` is true. Returns false if that takes longer than `limit`.
  bool RunUntil(const std::function<bool()>& happened, absl::Duration limit = absl::Seconds(30)) {
    absl::Duration end = now_ + limit;
    while (!happened()) {
      if (tasks_.empty() || tasks_.begin()->first.first > end) return false;
      RunOne();
    }
    return true;
  }

 private:
  class ABSL_LOCKABLE FakeLoop final : public Loop {
   public:
    FakeLoop(FakeRuntime* runtime, bool ordered, std::function<void()> after_batch)
        : runtime_(runtime), ordered_(ordered), after_batch_(std::move(after_batch)) {}
    ~FakeLoop() override { Stop(); }
    void Stop() override {
      // The destructor of a dropped task may post again. Such posts are ignored.
      gone_ = true;
      for (auto it = runtime_->tasks_.begin(); it != runtime_->tasks_.end();) {
        if (it->second.loop != this) {
          ++it;
          continue;
        }
        Task dropped = std::move(it->second.task);
        runtime_->tasks_.erase(it);
        dropped = nullptr;
        it = runtime_->tasks_.begin();
      }
    }
    void Post(Task task) override { PostAfter(absl::ZeroDuration(), std::move(task)); }
    void PostAfter(absl::Duration delay, Task task) override {
      if (gone_) return;
      runtime_->tasks_.emplace(std::pair(runtime_->now_ + delay, ++runtime_->sequence_),
                               Item{this, std::move(task)});
    }
    void AssertCurrent() const ABSL_ASSERT_EXCLUSIVE_LOCK() override {
      KV_CHECK(!ordered_ || runtime_->current_ == this, "called from outside its loop");
    }

    // Queues the end of the batch after all present tasks. An item without a task ends a batch.
    void EndBatchLater() {
      if (!after_batch_ || std::exchange(batch_ends_, true)) return;
      Post(nullptr);
    }
    void EndBatch() {
      batch_ends_ = false;
      after_batch_();
    }

   private:
    FakeRuntime* const runtime_;
    const bool ordered_;
    const std::function<void()> after_batch_;
    bool batch_ends_ = false;
    bool gone_ = false;
  };
  struct Item {
    FakeLoop* loop = nullptr;
    Loop::Task task;
  };

  raft::SplitMix64 chance_;
  absl::Duration now_ = absl::ZeroDuration();
  uint64_t sequence_ = 0;
  FakeLoop* current_ = nullptr;
  std::map<std::pair<absl::Duration, uint64_t>, Item> tasks_;
};

}  // namespace kv::test
