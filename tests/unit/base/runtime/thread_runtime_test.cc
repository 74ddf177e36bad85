#include "base/runtime/thread_runtime.h"

#include <pthread.h>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <future>
#include <map>
#include <memory>
#include <ranges>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "base/runtime/loop_handle.h"

namespace kv {
namespace {

// Makes the test run twice: with an event loop and with a sequence.
std::unique_ptr<Loop> EachKindOfLoop(Runtime& runtime) {
  return GENERATE(true, false) ? runtime.NewLoop("test") : runtime.NewSequence("test");
}

}  // namespace

TEST_CASE("a loop runs tasks one at a time, in the order posted by each thread") {
  ThreadRuntime runtime;
  constexpr int kThreads = 4;
  constexpr int kTasks = 5000;
  std::vector<std::vector<int>> seen(kThreads);  // Guarded by the loop, as state should be.
  int running = 0;
  std::promise<void> all;
  int left = kThreads * kTasks;
  std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  std::vector<std::thread> posters;
  for (int t = 0; t < kThreads; ++t) {
    posters.emplace_back([&, t] {
      for (int i = 0; i < kTasks; ++i) {
        loop->Post([&, t, i] {
          loop->AssertCurrent();
          CHECK_FALSE(running++ != 0);
          seen[static_cast<size_t>(t)].push_back(i);
          --running;
          if (--left == 0) all.set_value();
        });
      }
    });
  }
  for (std::thread& poster : posters) poster.join();
  all.get_future().wait();
  loop.reset();
  for (const std::vector<int>& order : seen) {
    REQUIRE(order.size() == kTasks);
    for (int i = 0; i < kTasks; ++i) REQUIRE(order[static_cast<size_t>(i)] == i);
  }
}

TEST_CASE("a task posted by a task runs after all earlier ones") {
  ThreadRuntime runtime;
  std::vector<int> order;
  std::promise<void> done;
  std::promise<void> gate;
  std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  loop->Post([&] { gate.get_future().wait(); });
  loop->Post([&] {
    order.push_back(1);
    loop->Post([&] {
      order.push_back(3);
      done.set_value();
    });
  });
  loop->Post([&] { order.push_back(2); });
  gate.set_value();
  done.get_future().wait();
  loop.reset();
  CHECK(order == std::vector<int>{1, 2, 3});
}

TEST_CASE("timers come no earlier than asked for, and in the order of their times") {
  ThreadRuntime runtime;
  std::vector<int> order;
  std::vector<absl::Duration> late;
  std::promise<void> done;
  std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  // This thread can be interrupted between two timers, so it notes the bounds of each one's time.
  std::map<int, absl::Duration> earliest;
  std::map<int, absl::Duration> latest;
  for (int delay : {30, 10, 20, 0}) {
    const absl::Duration due = runtime.Uptime() + absl::Milliseconds(delay);
    loop->PostAfter(absl::Milliseconds(delay), [&, delay, due] {
      order.push_back(delay);
      late.push_back(runtime.Uptime() - due);
      if (order.size() == 4) done.set_value();
    });
    earliest[delay] = due;
    latest[delay] = runtime.Uptime() + absl::Milliseconds(delay);
  }
  done.get_future().wait();
  loop.reset();
  for (size_t i = 1; i < order.size(); ++i) CHECK(earliest[order[i - 1]] <= latest[order[i]]);
  for (absl::Duration by : late) CHECK(by >= absl::ZeroDuration());
}

TEST_CASE("a timer with an infinite delay never fires") {
  ThreadRuntime runtime;
  std::atomic<bool> fired = false;
  std::promise<void> later;
  std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  loop->PostAfter(absl::InfiniteDuration(), [&] { fired = true; });
  loop->PostAfter(absl::Milliseconds(1), [&] { later.set_value(); });
  later.get_future().wait();
  CHECK_FALSE(fired);
}

// For the sanitizers.
TEST_CASE("a loop may be destroyed as soon as a task has run, even if Post has not returned") {
  ThreadRuntime runtime;
  for (int i = 0; i < 100; ++i) {
    std::promise<void> ran;
    std::unique_ptr<Loop> loop = runtime.NewLoop("test");
    const std::jthread poster([&, raw = loop.get()] { raw->Post([&] { ran.set_value(); }); });
    ran.get_future().wait();
    loop.reset();
  }
}

TEST_CASE("stopping a loop waits for the running task and destroys the others") {
  ThreadRuntime runtime;
  auto owned = std::make_shared<int>(1);
  std::promise<void> begun;
  std::atomic<bool> finished = false;
  std::atomic<bool> ran_later = false;
  std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  loop->Post([&] {
    begun.set_value();
    // A loop that ends drops what is posted at once: until then this task goes on.
    for (std::weak_ptr<int> probe = owned; !probe.expired(); std::this_thread::yield()) {
      auto guard = std::make_shared<int>(0);
      probe = guard;
      loop->Post([guard = std::move(guard)] {});
    }
    finished = true;
  });
  loop->Post([&ran_later, owned] { ran_later = true; });
  loop->PostAfter(absl::Hours(1), [&ran_later, owned] { ran_later = true; });
  begun.get_future().wait();
  loop->Stop();
  CHECK(finished);
  CHECK(!ran_later);
  CHECK(owned.use_count() == 1);
  loop->Post([&ran_later, owned] { ran_later = true; });
  loop->PostAfter(absl::ZeroDuration(), [&ran_later, owned] { ran_later = true; });
  CHECK(owned.use_count() == 1);
  loop->Stop();
  loop.reset();
  CHECK(!ran_later);
}

TEST_CASE("the destructor of a dropped task may post to the loop") {
  ThreadRuntime runtime;
  std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  std::promise<void> gate;
  std::promise<void> begun;
  loop->Post([&] {
    begun.set_value();
    gate.get_future().wait();
  });
  loop->Post([guard = std::shared_ptr<int>(new int(0), [&loop](int* value) {
                delete value;
                loop->Post([] {});
              })] {});
  begun.get_future().wait();
  std::thread ender([&] { loop->Stop(); });
  gate.set_value();
  ender.join();
  SUCCEED();
}

TEST_CASE("a work queue runs as many tasks at once as it may") {
  ThreadRuntime runtime;
  constexpr int kThreads = 3;
  std::atomic<int> inside = 0;
  std::promise<void> all_inside;
  std::shared_future<void> everybody = all_inside.get_future().share();
  std::atomic<int> done = 0;
  std::promise<void> all_done;
  std::unique_ptr<Executor> loop = runtime.NewWorkQueue("test", kThreads);
  for (int i = 0; i < kThreads; ++i) {
    loop->Post([&] {
      if (++inside == kThreads) all_inside.set_value();
      everybody.wait();  // Ends only if all of them run at the same time.
      if (++done == kThreads) all_done.set_value();
    });
  }
  all_done.get_future().wait();
  CHECK(inside == kThreads);
}

TEST_CASE("a work queue whose tasks hang keeps to its limit, and delays no other queue") {
  ThreadRuntime runtime;
  std::promise<void> gate;
  const std::shared_future<void> open = gate.get_future().share();
  std::atomic<int> begun = 0;
  std::vector<std::unique_ptr<Executor>> hanging;
  for (int queue = 0; queue < 10; ++queue) {
    hanging.push_back(runtime.NewWorkQueue("hangs", 2));
    for (int task = 0; task < 5; ++task) {
      hanging.back()->Post([&begun, open] {
        ++begun;
        open.wait();
      });
    }
  }
  while (begun < 20) std::this_thread::yield();
  std::promise<void> ran;
  const std::unique_ptr<Loop> other = runtime.NewSequence("other");
  other->PostAfter(absl::Milliseconds(1), [&ran] { ran.set_value(); });
  ran.get_future().wait();
  other->Stop();
  CHECK(begun == 20);
  gate.set_value();
}

TEST_CASE("threads carry the name of their loop, cut to what the kernel takes") {
  ThreadRuntime runtime;
  std::promise<std::string> name;
  std::promise<void> named;
  std::unique_ptr<Loop> loop = runtime.NewLoop("a-name-that-is-too-long");
  loop->Post([&] {
    char buffer[32] = {};
    pthread_getname_np(pthread_self(), buffer, sizeof(buffer));
    name.set_value(buffer);
  });
  CHECK(name.get_future().get() == "a-name-that-is-");
}

TEST_CASE("the hook of a loop runs once after each batch of tasks") {
  ThreadRuntime runtime;
  int noted = 0;
  std::vector<int> batches;  // How much had been noted by each.
  std::promise<void> gate;
  std::promise<void> done;
  std::unique_ptr<Loop> loop = runtime.NewLoop("test", {.after_batch = [&] {
                                                 batches.push_back(noted);
                                                 if (noted == 101) done.set_value();
                                               }});
  loop->Post([&] { gate.get_future().wait(); });
  for (int i = 0; i < 100; ++i) loop->Post([&] { ++noted; });
  loop->PostAfter(absl::Milliseconds(1), [&] { ++noted; });
  gate.set_value();
  done.get_future().wait();
  loop.reset();
  REQUIRE(!batches.empty());
  CHECK(batches.size() <= 3);
  CHECK(batches.back() == 101);
}

TEST_CASE("a loop runs the tasks of a sleeping loop inline, but never its timers") {
  ThreadRuntime runtime;
  const std::unique_ptr<Loop> loop = runtime.NewLoop("test", {.runs_inline = true});
  const std::unique_ptr<Loop> poster = runtime.NewLoop("poster", {.runs_inline = true});
  // The loop's own thread takes a task whenever it is awake, so this may need several attempts.
  for (int inline_runs = 0; inline_runs < 100;) {
    std::thread::id of_poster;
    std::thread::id of_task;
    std::promise<std::thread::id> of_timer;
    poster->Post([&] {
      of_poster = std::this_thread::get_id();
      loop->Post([&] {
        of_task = std::this_thread::get_id();
        loop->Post([] {});  // Another batch follows while the timer is due.
        loop->PostAfter(absl::ZeroDuration(),
                        [&] { of_timer.set_value(std::this_thread::get_id()); });
      });
    });
    const std::thread::id timer = of_timer.get_future().get();
    REQUIRE(timer != of_poster);
    if (of_task == of_poster) ++inline_runs;
  }
}

TEST_CASE("an inline run leaves most of a long queue to the loop's own thread, in order") {
  constexpr size_t kTasks = 20;  // Of at least a millisecond each.
  ThreadRuntime runtime;
  const std::unique_ptr<Loop> loop = runtime.NewLoop("test", {.runs_inline = true});
  const std::unique_ptr<Loop> poster = runtime.NewLoop("poster", {.runs_inline = true});
  // The loop's own thread takes all tasks if it is awake, so this may need several attempts.
  for (int inline_runs = 0; inline_runs == 0;) {
    std::vector<size_t> order;
    std::promise<void> done;
    poster->Post([&] {
      for (size_t i = 0; i < kTasks; ++i) {
        loop->Post([&, i, of_poster = std::this_thread::get_id()] {
          std::this_thread::sleep_for(std::chrono::milliseconds(1));
          if (std::this_thread::get_id() == of_poster) ++inline_runs;
          order.push_back(i);
          if (order.size() == kTasks) done.set_value();
        });
      }
    });
    done.get_future().wait();
    CHECK(inline_runs <= 2);
    CHECK(std::ranges::is_sorted(order));
  }
}

TEST_CASE("a dispatched task borrows the caller's thread, but what it posts does not") {
  ThreadRuntime runtime;
  const std::unique_ptr<Loop> sequence = runtime.NewSequence("test");
  LoopHandle handle;
  handle.Open(sequence.get());
  std::thread::id first;
  std::promise<std::thread::id> second;
  handle.Dispatch([&] {
    sequence->AssertCurrent();
    first = std::this_thread::get_id();
    handle.Dispatch([&] { second.set_value(std::this_thread::get_id()); });
  });
  CHECK(first == std::this_thread::get_id());
  CHECK(second.get_future().get() != std::this_thread::get_id());
  sequence->Stop();
  handle.Dispatch([] { FAIL("a stopped sequence ran a task"); });
}

TEST_CASE("dispatched and posted tasks run one at a time, in the order of each thread") {
  ThreadRuntime runtime;
  constexpr int kTasks = 5000;
  const std::unique_ptr<Loop> loop = EachKindOfLoop(runtime);
  LoopHandle handle;
  handle.Open(loop.get());
  std::vector<int> order;  // Each thread adds the numbers of its own parity.
  const auto send = [&](int first) {
    for (int i = first; i < kTasks; i += 2) {
      const auto task = [&order, i] { order.push_back(i); };
      i % 100 < 2 ? handle.Post(task) : handle.Dispatch(task);
    }
  };
  std::thread other(send, 1);
  send(0);
  other.join();
  std::promise<void> done;
  handle.Post([&] { done.set_value(); });
  done.get_future().wait();
  REQUIRE(order.size() == kTasks);
  for (const int parity : {0, 1}) {
    CHECK(
        std::ranges::is_sorted(order | std::views::filter([&](int i) { return i % 2 == parity; })));
  }
}

TEST_CASE("random numbers differ") {
  ThreadRuntime runtime;
  std::set<uint64_t> drawn;
  for (int i = 0; i < 100; ++i) drawn.insert(runtime.Random());
  CHECK(drawn.size() == 100);
}

TEST_CASE("tasks that are passed between loops are never lost") {
  ThreadRuntime runtime(/*busy_poll=*/GENERATE(false, true));
  constexpr int kHops = 20000;
  std::promise<void> done;
  int hops = 0;  // Belongs to whoever has the ball.
  const LoopOptions options{.polls = true, .runs_inline = GENERATE(false, true)};
  std::unique_ptr<Loop> first = runtime.NewLoop("first", options);
  std::unique_ptr<Loop> second = runtime.NewLoop("second", options);
  std::function<void(Loop*, Loop*)> play = [&](Loop* here, Loop* there) {
    if (++hops == kHops) return done.set_value();
    there->Post([&play, here, there] { play(there, here); });
  };
  first->Post([&] { play(first.get(), second.get()); });
  done.get_future().wait();
  CHECK(hops == kHops);
}

}  // namespace kv
