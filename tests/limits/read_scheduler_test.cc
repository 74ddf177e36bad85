#include "server/limits/read_scheduler.h"

#include <array>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <latch>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "server/runtime/thread_runtime.h"

namespace kv::api {
namespace {

// Real threads, and a clock that the test sets.
class ClockRuntime final : public Runtime {
 public:
  absl::Duration Uptime() override { return absl::Milliseconds(milliseconds.load()); }
  uint64_t Random() override { return threads_.Random(); }
  std::unique_ptr<Loop> NewLoop(std::string_view name, Loop::Beat beat) override {
    return threads_.NewLoop(name, std::move(beat));
  }
  std::unique_ptr<Loop> NewUnorderedLoop(std::string_view name, int threads) override {
    return threads_.NewUnorderedLoop(name, threads);
  }

  std::atomic<int64_t> milliseconds = 0;

 private:
  ThreadRuntime threads_;
};

ConnectionId Connection(uint64_t number) { return {.address = number, .session = nullptr}; }

TEST_CASE("a long read lets another connection have its turn") {
  ClockRuntime runtime;
  std::latch posted(1);
  std::latch done(2);
  std::atomic<bool> other_ran = false;
  std::vector<bool> seen;
  {
    ReadScheduler turns(&runtime, 1);
    REQUIRE(turns.Post(Connection(0), [&] {
      posted.wait();
      seen.push_back(ReadScheduler::Continue());
      seen.push_back(other_ran);  // Not yet: this turn is not over.
      runtime.milliseconds += 10;
      seen.push_back(ReadScheduler::Continue());
      seen.push_back(other_ran);
      done.count_down();
    }));
    REQUIRE(turns.Post(Connection(1), [&] {
      other_ran = true;
      done.count_down();
    }));
    posted.count_down();
    done.wait();
  }
  CHECK(seen == std::vector<bool>{true, false, true, true});
  CHECK(ReadScheduler::Continue());  // On a thread without a read.
}

TEST_CASE("the reads of one connection wait for those of others") {
  ClockRuntime runtime;
  std::latch posted(1);
  std::latch done(4);
  std::vector<std::string> order;
  {
    ReadScheduler turns(&runtime, 1);
    const auto read = [&](std::string name) {
      return [&, name = std::move(name)] {
        posted.wait();
        order.push_back(name);
        done.count_down();
      };
    };
    for (const std::string name : {"a1", "a2", "a3"}) {
      REQUIRE(turns.Post(Connection(0), read(name)));
    }
    REQUIRE(turns.Post(Connection(1), read("b1")));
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
    ReadScheduler turns(&runtime, 1);
    for (size_t i = 0; i < ended.size(); ++i) {
      const auto read = [&, i] {
        begun.count_down();
        while (!stop && !ended[i]) {
          runtime.milliseconds += 10;
          ended[i] = !ReadScheduler::Continue();
        }
        done.count_down();
      };
      REQUIRE(turns.Post(Connection(i), read));
    }
    begun.wait();
    REQUIRE(turns.Post(Connection(4), [&] { last_done.count_down(); }));
    last_done.wait();
    stop = true;
    done.wait();
  }
  CHECK(ended[0].load());
  CHECK_FALSE(ended[1].load());
  CHECK_FALSE(ended[2].load());
  CHECK_FALSE(ended[3].load());
}

}  // namespace
}  // namespace kv::api
