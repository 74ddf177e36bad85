#include "server/limits/read_scheduler.h"

#include <array>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <functional>
#include <latch>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "server/runtime/thread_runtime.h"
#include "tests/support/fake_runtime.h"

namespace kv::api {
namespace {

// Real threads, and a clock that the test sets.
class ClockRuntime final : public Runtime {
 public:
  absl::Duration Uptime() override { return absl::Milliseconds(milliseconds.load()); }
  uint64_t Random() override { return threads_.Random(); }
  std::unique_ptr<Loop> NewLoop(std::string_view name, LoopOptions options) override {
    return threads_.NewLoop(name, std::move(options));
  }
  std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads) override {
    return threads_.NewWorkQueue(name, threads);
  }

  std::atomic<int64_t> milliseconds = 0;

 private:
  ThreadRuntime threads_;
};

// A scheduler that runs one long read at a time.
struct Reads {
  explicit Reads(Runtime* runtime)
      : pool(runtime->NewWorkQueue("read", ReadScheduler::kThreadsPerRunningRead)),
        scheduler({.runtime = runtime, .point_pool = pool.get(), .long_pool = pool.get()}) {}
  ~Reads() {
    scheduler.Stop();
    pool->Stop();
  }

  void Post(uint64_t address, std::function<void(const ShouldContinue&)> read,
            std::function<bool()> must_wait = nullptr) {
    const auto kind = must_wait ? ReadScheduler::Kind::kPoint : ReadScheduler::Kind::kLong;
    scheduler.Run(
        {kind, {.client = address}, {}, nullptr, std::move(must_wait)},
        [read = std::move(read)](const ShouldContinue& wanted) {
          read(wanted);
          return absl::OkStatus();
        },
        [this, address](const absl::Status& status) {
          if (!status.ok()) refused.push_back(address);
        });
  }

  std::vector<uint64_t> refused;
  const std::unique_ptr<Executor> pool;
  ReadScheduler scheduler;
};

TEST_CASE("a long read pauses for another connection") {
  ClockRuntime runtime;
  std::latch posted(1);
  std::latch done(2);
  std::atomic<bool> other_ran = false;
  std::vector<bool> seen;
  {
    Reads reads(&runtime);
    reads.Post(0, [&](const ShouldContinue& wanted) {
      posted.wait();
      seen.push_back(wanted());
      seen.push_back(other_ran);  // Not yet: this time slice is not over.
      runtime.milliseconds += 10;
      seen.push_back(wanted());
      seen.push_back(other_ran);
      done.count_down();
    });
    reads.Post(1, [&](const ShouldContinue&) {
      other_ran = true;
      done.count_down();
    });
    posted.count_down();
    done.wait();
  }
  CHECK(seen == std::vector<bool>{true, false, true, true});
}

TEST_CASE("the reads of one connection wait for those of others") {
  ClockRuntime runtime;
  std::latch posted(1);
  std::latch done(4);
  std::vector<std::string> order;
  {
    Reads reads(&runtime);
    const auto read = [&](std::string name) {
      return [&, name = std::move(name)](const ShouldContinue&) {
        posted.wait();
        order.push_back(name);
        done.count_down();
      };
    };
    for (const std::string name : {"a1", "a2", "a3"}) reads.Post(0, read(name));
    reads.Post(1, read("b1"));
    posted.count_down();
    done.wait();
  }
  CHECK(order == std::vector<std::string>{"a1", "b1", "a2", "a3"});
}

TEST_CASE("if all threads have paused reads, a new read takes the place of the oldest") {
  ClockRuntime runtime;
  std::latch begun(4);
  std::latch last_done(1);
  std::latch done(4);
  std::atomic<bool> stop = false;
  std::array<std::atomic<bool>, 4> ended = {};
  {
    Reads reads(&runtime);
    for (size_t i = 0; i < ended.size(); ++i) {
      const auto read = [&, i](const ShouldContinue& wanted) {
        begun.count_down();
        while (!stop && !ended[i]) {
          runtime.milliseconds += 10;
          ended[i] = !wanted();
        }
        done.count_down();
      };
      reads.Post(i, read);
    }
    begun.wait();
    reads.Post(4, [&](const ShouldContinue&) { last_done.count_down(); });
    last_done.wait();
    stop = true;
    done.wait();
  }
  CHECK(ended[0].load());
  CHECK_FALSE(ended[1].load());
  CHECK_FALSE(ended[2].load());
  CHECK_FALSE(ended[3].load());
}

TEST_CASE("if too many long reads wait, the client with the most gets an error") {
  test::FakeRuntime runtime;
  Reads reads(&runtime);
  while (reads.refused.empty()) reads.Post(1, [](const ShouldContinue&) {});
  bool other_ran = false;
  reads.Post(2, [&](const ShouldContinue&) { other_ran = true; });
  CHECK(reads.refused == std::vector<uint64_t>{1, 1});
  runtime.RunOne();
  runtime.RunOne();
  CHECK(other_ran);
}

TEST_CASE("a waiting read whose client has left can be freed at once") {
  test::FakeRuntime runtime;
  Reads reads(&runtime);
  reads.Post(1, [](const ShouldContinue&) {});  // Takes the only place, so the next one waits.
  const auto cancelled = std::make_shared<std::atomic<bool>>(false);
  const auto held = std::make_shared<int>();
  reads.scheduler.Run(
      {ReadScheduler::Kind::kLong, {.client = 2}, ClientWaits(cancelled)},
      [held](const ShouldContinue&) { return absl::OkStatus(); }, [](const absl::Status&) {});
  reads.scheduler.DropAbandoned();
  CHECK(held.use_count() == 2);
  *cancelled = true;
  reads.scheduler.DropAbandoned();
  CHECK(held.use_count() == 1);
}

TEST_CASE("a point read that must wait delays only its own connection") {
  test::FakeRuntime runtime;
  Reads reads(&runtime);
  bool busy = true;
  std::string order;
  reads.Post(1, [&](const ShouldContinue&) { order += 'a'; }, [&] { return busy; });
  reads.Post(1, [&](const ShouldContinue&) { order += 'b'; }, [] { return false; });
  reads.Post(2, [&](const ShouldContinue&) { order += 'x'; }, [] { return false; });
  runtime.RunFor(absl::Milliseconds(10));
  CHECK(order == "x");
  CHECK(reads.scheduler.has_paced_reads());
  busy = false;
  runtime.RunFor(absl::Milliseconds(10));
  CHECK(order == "xab");
  CHECK_FALSE(reads.scheduler.has_paced_reads());
}

}  // namespace
}  // namespace kv::api
