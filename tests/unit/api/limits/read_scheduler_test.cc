#include "server/api/limits/read_scheduler.h"

#include <array>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <deque>
#include <functional>
#include <latch>
#include <memory>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "base/runtime/thread_runtime.h"
#include "server/net/http/client_memory.h"
#include "tests/support/fake_runtime.h"

namespace kv::api {
namespace {

// Real threads, with a clock and sleep counts that the test sets.
class ClockRuntime final : public Runtime {
 public:
  absl::Duration Uptime() override { return absl::Milliseconds(milliseconds.load()); }
  uint64_t Random() override { return threads_.Random(); }
  uint64_t ThreadSleeps() override { return sleeps; }
  std::unique_ptr<Loop> NewLoop(std::string_view name, LoopOptions options) override {
    return threads_.NewLoop(name, std::move(options));
  }
  std::unique_ptr<Executor> NewWorkQueue(std::string_view name, int threads) override {
    return threads_.NewWorkQueue(name, threads);
  }

  std::atomic<int64_t> milliseconds = 0;
  static inline thread_local uint64_t sleeps = 0;

 private:
  ThreadRuntime threads_;
};

struct Reads {
  explicit Reads(Runtime* runtime, ReadScheduler::Limits limits = {})
      : pool(runtime->NewWorkQueue("read", limits.long_pool_threads())),
        scheduler({.runtime = runtime,
                   .point_pool = pool.get(),
                   .long_pool = pool.get(),
                   .limits = limits}) {}
  ~Reads() {
    scheduler.Stop();
    pool->Stop();
  }

  void Post(uint64_t address, std::function<void(const ShouldContinue&)> read) {
    Post({.connection = {.client = address}, .client_waits = {}}, std::move(read));
  }
  void Post(ReadScheduler::Request request, std::function<void(const ShouldContinue&)> read) {
    scheduler.Run(
        std::move(request),
        [read = std::move(read)](const ShouldContinue& wanted) {
          read(wanted);
          return absl::OkStatus();
        },
        [this](const absl::Status& status) { ++(status.ok() ? answered : refused); });
  }

  std::atomic<int> answered = 0;
  std::atomic<int> refused = 0;
  const std::unique_ptr<Executor> pool;
  ReadScheduler scheduler;
};

// A call on a connection of its own. All calls belong to one client.
struct Caller {
  explicit Caller(const std::shared_ptr<MemoryBudget>& budget) {
    memory->connection = std::make_shared<ConnectionMemory>(budget, 1, [](const auto&) {});
    memory->connection->SetClient(1);
  }
  ReadScheduler::Request request(ReadScheduler::Kind kind = ReadScheduler::Kind::kLong) const {
    return {kind, {.client = 1, .session = memory.get()}, {}, nullptr, memory};
  }

  const std::shared_ptr<CallMemory> memory = std::make_shared<CallMemory>();
};

constexpr size_t kMib = 1 << 20;

void Await(const std::function<bool()>& condition) {
  while (!condition()) std::this_thread::yield();
}

// Posts reads that block until `expected` of them run at once, and fails if more than that begin.
void CheckParallelism(Reads& reads, ReadScheduler::Kind kind, int expected) {
  std::atomic<int> begun = 0;
  std::latch release(1);
  const int answered = reads.answered;
  for (int i = 0; i < 2 * expected; ++i) {
    reads.Post({.kind = kind, .connection = {}, .client_waits = {}}, [&](const ShouldContinue&) {
      ++begun;
      release.wait();
    });
  }
  Await([&] { return begun >= expected; });
  std::latch pool_ran(1);  // The pool has now started everything that the scheduler gave it.
  reads.pool->Post([&] { pool_ran.count_down(); });
  pool_ran.wait();
  CHECK(begun == expected);
  release.count_down();
  Await([&] { return reads.answered == answered + 2 * expected; });
}

TEST_CASE("the number of running range reads follows the CPUs, within the memory budget") {
  using Limits = ReadScheduler::Limits;
  CHECK(Limits::For(1, 512 * kMib).running_max == 2);
  CHECK(Limits::For(64, 512 * kMib).running_max == 32);
  CHECK(Limits::For(64, 64 * kMib).running_max == 4);
  CHECK(Limits::For(1, 128 * kMib).disk_reads_max == 16);
  CHECK(Limits::For(64, 16 * kMib).disk_reads_max == 4);
  ClockRuntime runtime;
  for (const int processors : {4, 8, 32}) {
    Reads reads(&runtime, Limits::For(static_cast<uint64_t>(processors), 512 * kMib));
    CheckParallelism(reads, ReadScheduler::Kind::kLong, processors - 1);
  }
}

TEST_CASE("point reads wait for the disk in parallel, even on one CPU") {
  ClockRuntime runtime;
  Reads reads(&runtime);
  CheckParallelism(reads, ReadScheduler::Kind::kPoint, 16);
}

TEST_CASE("more range reads run while they wait for the disk, and fewer again afterwards") {
  ClockRuntime runtime;
  Reads reads(&runtime);
  const auto run_reads = [&reads](uint64_t sleeps) {
    const int answered = reads.answered;
    for (int i = 0; i < 100; ++i) {
      reads.Post(0, [sleeps](const ShouldContinue&) { ClockRuntime::sleeps += sleeps; });
    }
    Await([&] { return reads.answered == answered + 100; });
  };
  run_reads(/*sleeps=*/1);
  CheckParallelism(reads, ReadScheduler::Kind::kLong, 1 + 16);
  run_reads(/*sleeps=*/0);
  CheckParallelism(reads, ReadScheduler::Kind::kLong, 1);
}

TEST_CASE("a large point read restarts in the backlog if memory is short") {
  const auto budget = std::make_shared<MemoryBudget>(16 * kMib);
  const Caller caller(budget);
  ClockRuntime runtime;
  Reads reads(&runtime);
  for (const size_t bytes : {2 * kMib, 9 * kMib}) {
    std::vector<bool> continued;
    const int answered = reads.answered;
    reads.Post(caller.request(ReadScheduler::Kind::kPoint),
               [&](const ShouldContinue& wanted) { continued.push_back(wanted.Hold(bytes)); });
    Await([&] { return reads.answered > answered; });
    CHECK(continued == (bytes > 8 * kMib ? std::vector{false, true} : std::vector{true}));
  }
}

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
      runtime.milliseconds += 2;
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
  CHECK(seen == std::vector<bool>{true, true, false, true, true});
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

TEST_CASE("long reads wait for a slot and are never ended; short reads and other clients pass") {
  constexpr int kCrowd = 50;
  ClockRuntime runtime;
  std::atomic<bool> finish = false;
  std::atomic<int> attempts = 0;
  std::atomic<int> with_slot = 0;
  std::atomic<int> ended_with_slot = 0;
  const auto endless = [&](const ShouldContinue& wanted) {
    ++attempts;
    for (int step = 0; !finish; ++step) {
      runtime.milliseconds += 10;
      if (!wanted()) {
        if (step > 1) ++ended_with_slot;
        return;
      }
      if (step == 1) ++with_slot;
    }
  };
  const std::array<int, kCrowd + 1> sessions = {};
  Reads reads(&runtime);
  const auto from = [&](uint64_t client, size_t session) {
    return ReadScheduler::Request{.connection = {client, &sessions[session]}, .client_waits = {}};
  };
  for (size_t i = 0; i < kCrowd; ++i) reads.Post(from(1, i), endless);
  Await([&] { return attempts >= kCrowd && with_slot >= 4; });
  reads.Post(from(1, kCrowd), [](const ShouldContinue&) {});
  Await([&] { return reads.answered == 1; });
  CHECK(with_slot == 4);
  reads.Post(from(2, 0), endless);
  Await([&] { return with_slot == 5; });
  finish = true;
  Await([&] { return reads.answered + reads.refused == kCrowd + 2; });
  CHECK(reads.refused == 0);
  CHECK(ended_with_slot == 0);
  CHECK(attempts <= 2 * (kCrowd + 1));
}

TEST_CASE("no number of waiting reads is refused") {
  constexpr int kCrowd = 30'000;
  test::FakeRuntime runtime;
  Reads reads(&runtime);
  for (int i = 0; i < kCrowd; ++i) reads.Post(1, [](const ShouldContinue&) {});
  runtime.RunFor(absl::Seconds(1));
  CHECK(reads.answered == kCrowd);
}

TEST_CASE("waiting reads whose clients have left do not pile up") {
  test::FakeRuntime runtime;
  Reads reads(&runtime);
  const auto left = std::make_shared<std::atomic<bool>>(true);
  const auto held = std::make_shared<int>();
  for (int i = 0; i < 30'000; ++i) {
    reads.Post({.connection = {}, .client_waits = ClientWaits(left)},
               [held](const ShouldContinue&) {});
  }
  CHECK(held.use_count() < 1000);
}

TEST_CASE("a large response waits for room and holds nothing meanwhile; a small one passes") {
  using enum ReadScheduler::Kind;
  test::FakeRuntime runtime;
  const auto budget = std::make_shared<MemoryBudget>(100 * kMib);
  const Caller slow(budget);
  const Caller caller(budget);
  HeldMemory unread(slow.memory, 60 * kMib, HeldMemory::Use::kResponses);
  Reads reads(&runtime);
  std::vector<size_t> answered;
  for (const auto kind : {kPoint, kLong}) {
    for (const size_t bytes : {kMib, size_t{100}}) {
      reads.scheduler.Run(
          caller.request(kind),
          [bytes](const ShouldContinue&) -> absl::StatusOr<Encoded<void>> {
            return Encoded<void>{std::string(bytes, 'x')};
          },
          [&](const auto& response) { answered.push_back(response.value().bytes.size()); });
    }
  }
  runtime.RunFor(absl::Seconds(1));
  CHECK(answered == std::vector<size_t>{100, 100});
  CHECK(caller.memory->connection->bytes() == 0);
  unread.Resize(0);
  runtime.RunFor(absl::Seconds(1));
  CHECK(answered == std::vector<size_t>{100, 100, kMib, kMib});
}

TEST_CASE("lists that together exceed the budget all finish within it") {
  constexpr int kLists = 12;
  constexpr size_t kBudget = 100 * kMib;
  ClockRuntime runtime;
  const auto budget = std::make_shared<MemoryBudget>(kBudget);
  std::deque<Caller> callers;
  std::atomic<int> finished = 0;
  std::atomic<bool> exceeded = false;
  Reads reads(&runtime);
  for (int i = 0; i < kLists; ++i) {
    reads.Post(callers.emplace_back(budget).request(), [&](const ShouldContinue& wanted) {
      for (size_t bytes = 0; bytes <= 45 * kMib; bytes += kMib) {
        runtime.milliseconds += 10;
        if (!wanted.Hold(bytes)) return;
        if (std::cmp_greater(budget->held_bytes(), kBudget)) exceeded = true;
      }
      ++finished;
    });
  }
  Await([&] { return reads.answered == kLists; });
  CHECK(finished == kLists);
  CHECK_FALSE(exceeded);
}

}  // namespace
}  // namespace kv::api
