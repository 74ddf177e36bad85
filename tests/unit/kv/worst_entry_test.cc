// No entry may take too much work or memory (server/kv/README.md).
//
// A Shape describes a store and a request. The test builds the store, applies the request with the
// chart's limits, and compacts. It leaves out the admission, because an entry just before the
// request can change what the admission has seen. `./dev test entries` climbs towards the worst
// Shape.
#include <fmt/format.h>
#include <jemalloc/jemalloc.h>
#include <rocksdb/perf_context.h>

#include <algorithm>
#include <array>
#include <catch2/catch_test_macros.hpp>
#include <ctime>

#include "proto/etcd/rpc.pb.h"
#include "server/kv/txn.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

using etcdserverpb::RangeRequest;
using etcdserverpb::TxnRequest;

constexpr int64_t kMiB = 1 << 20;
constexpr int64_t kDeletionBytes = 256 * kMiB;  // A quarter of the chart's memory limit.
constexpr int64_t kLease = 7;

enum Op : uint8_t { kCompare, kDelete, kRevoke, kList, kLast, kNewest, kCount, kOps };

struct Shape {
  int64_t keys = 1;
  int64_t live_every = 1;  // The other keys are deleted.
  int64_t key_bytes = 8;
  int64_t value_bytes = 1;
  int64_t versions = 1;
  int64_t op = kCompare;
  int64_t ranges = 1;
  int64_t puts = 1;            // The request first puts this many keys into its ranges.
  int64_t deleted_before = 1;  // The entry before the request deletes this many keys.
  int64_t end_bytes = 1;       // The size of each range_end.
  bool zeros = false;
  bool leased = false;
  bool compacted = false;
  bool flushed = false;
  bool in_the_past = false;
  bool growing = false;  // Each range begins before the previous one.

  // The request fits --max-request-bytes and the limit of fields. The store takes seconds to build.
  bool Fits() const {
    return key_bytes >= 8 && key_bytes <= int64_t{kDefaultKeyBytesMax} &&
           7 * ranges + 4 * puts < 22'000 &&
           (growing ? ranges + puts : puts) * key_bytes + ranges * end_bytes < 3 * kMiB / 2 &&
           value_bytes < kMiB && live_every <= 2 * keys && deleted_before <= keys &&
           keys * versions * (700 + 3 * key_bytes + value_bytes) < 256 * kMiB;
  }
  std::string Key(int64_t number) const {
    return "k" + std::string(static_cast<size_t>(key_bytes - 8), zeros ? '\0' : 'x') +
           fmt::format("{:07}", number);
  }
  std::string Text() const {
    return fmt::format("Shape{{{}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}}}",
                       keys, live_every, key_bytes, value_bytes, versions, op, ranges, puts,
                       deleted_before, end_bytes, zeros, leased, compacted, flushed, in_the_past,
                       growing);
  }
};

struct Cost {
  int64_t steps = 0;   // RocksDB's comparisons of keys, and one for each 64 bytes that it reads.
  int64_t memory = 0;  // The peak of allocated bytes.
  int64_t milliseconds = 0;  // Processor time. It also shows the loops outside of RocksDB.
};

Cost Measure(const auto& work) {
  const auto now = [] {
    timespec time{};
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
    return absl::DurationFromTimespec(time);
  };
  rocksdb::PerfContext& counts = *rocksdb::get_perf_context();
  counts.Reset();
  REQUIRE(mallctl("thread.peak.reset", nullptr, nullptr, nullptr, 0) == 0);
  const absl::Duration began = now();
  work();
  Cost cost{.steps = static_cast<int64_t>(
                counts.user_key_comparison_count +
                (counts.iter_read_bytes + counts.get_read_bytes + counts.block_read_byte) / 64),
            .milliseconds = absl::ToInt64Milliseconds(now() - began)};
  size_t size = sizeof cost.memory;
  REQUIRE(mallctl("thread.peak.read", &cost.memory, &size, nullptr, 0) == 0);
  return cost;
}

class Experiment {
 public:
  explicit Experiment(const Shape& shape) : shape_(shape) {
    KvStateMachineOptions options;
    options.env = rocksdb::Env::Default();
    options.data_dir = directory_.path();
    options.work = [this](auto task) { work_.push_back(std::move(task)); };
    raft::Members members;
    members.voters = {1};
    REQUIRE(KvStateMachine::Create(options, {.index = 1, .term = 1}, members).ok());
    machine_ = KvStateMachine::Open(options).value();
    kvd::internal::ClusterVersion version;
    version.set_version(kMaxClusterVersion);
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(kLease);
    Apply({EncodeCommand(kvd::internal::CLUSTER_VERSION, version),
           EncodeCommand(kvd::internal::LEASE_GRANT, grant)});
  }

  Cost Run() {
    for (int64_t version = 0; version < shape_.versions; ++version) {
      ForEachKey([this](TxnRequest& txn, int64_t key) {
        AddPut(txn, shape_.Key(key), shape_.value_bytes);
      });
      if (version == 0) past_ = machine_->store().applied_state().revision;
    }
    ForEachKey([this](TxnRequest& txn, int64_t key) {
      if ((key + 1) % shape_.live_every == 0) return;
      txn.add_success()->mutable_request_delete_range()->set_key(shape_.Key(key));
    });
    if (shape_.compacted) Compact();
    if (shape_.flushed) REQUIRE(machine_->Flush().ok());
    // A larger entry would end its batch, and so could not slow down the request.
    etcdserverpb::DeleteRangeRequest before;
    before.set_key("k");
    before.set_range_end(
        shape_.Key(std::min(shape_.deleted_before, 7 * kMiB / (1300 + shape_.key_bytes))));
    const std::vector<std::string> run = {EncodeCommand(kvd::internal::DELETE_RANGE, before),
                                          Request()};
    Cost cost = Measure([&] { Apply(run); });
    Compact();
    cost.memory = std::max(cost.memory, compaction_memory_);
    return cost;
  }

 private:
  void Apply(const std::vector<std::string>& commands) {
    std::vector<Committed> run;
    run.reserve(commands.size());
    for (const std::string& command : commands) {
      run.push_back({MakeEntry(++index_, 1, EntryKind::kCommand, command), /*wants_reply=*/true});
    }
    for (std::span rest(run); !rest.empty();) rest = rest.subspan(machine_->Apply(rest).size());
  }
  void ForEachKey(const auto& add) {
    const int64_t per_entry = 1 + kMiB / (1000 + shape_.key_bytes + shape_.value_bytes);
    for (int64_t first = 0; first < shape_.keys; first += per_entry) {
      TxnRequest txn;
      for (int64_t key = first; key < std::min(first + per_entry, shape_.keys); ++key)
        add(txn, key);
      Apply({EncodeCommand(kvd::internal::TXN, txn)});
    }
  }
  void AddPut(TxnRequest& txn, const std::string& key, int64_t value_bytes) const {
    auto& put = *txn.add_success()->mutable_request_put();
    put.set_key(key);
    put.mutable_value()->assign(static_cast<size_t>(value_bytes), 'v');
    if (shape_.leased) put.set_lease(kLease);
  }
  void Compact() {
    TxnRequest later;  // A compaction keeps the rows of its own revision.
    AddPut(later, "z", 0);
    etcdserverpb::CompactionRequest compaction;
    past_ = machine_->store().applied_state().revision;
    compaction.set_revision(++past_);
    later.mutable_success(0)->mutable_request_put()->clear_lease();
    const std::string put = EncodeCommand(kvd::internal::TXN, later);
    Apply({put, put, EncodeCommand(kvd::internal::COMPACT, compaction)});
    for (; !work_.empty(); work_.pop_front()) {
      const Cost step = Measure([this] { std::move(work_.front())(); });
      compaction_memory_ = std::max(compaction_memory_, step.memory);
    }
  }

  void AddRange(TxnRequest& txn, const std::string& first) const {
    const auto set_range = [&](auto* message) {
      message->set_key(first);
      message->set_range_end("l" + std::string(static_cast<size_t>(shape_.end_bytes - 1), '\0'));
      return message;
    };
    if (shape_.op == kCompare) {
      auto* compare = set_range(txn.add_compare());
      compare->set_result(etcdserverpb::Compare::NOT_EQUAL);
      compare->set_version(-1);
    } else if (shape_.op == kDelete) {
      set_range(txn.add_success()->mutable_request_delete_range());
    } else {
      RangeRequest* range = set_range(txn.add_success()->mutable_request_range());
      range->set_count_only(shape_.op == kCount);
      if (shape_.op == kLast || shape_.op == kNewest) range->set_limit(1);
      if (shape_.op == kLast || shape_.op == kNewest) range->set_sort_order(RangeRequest::DESCEND);
      if (shape_.op == kNewest) range->set_sort_target(RangeRequest::CREATE);
      if (shape_.in_the_past) range->set_revision(past_);
    }
  }
  std::string Request() const {
    if (shape_.op == kRevoke) {
      etcdserverpb::LeaseRevokeRequest revoke;
      revoke.set_id(kLease);
      return EncodeCommand(kvd::internal::LEASE_REVOKE, revoke);
    }
    TxnRequest txn;  // A client needs nesting for so many operations. The work is the same.
    for (int64_t i = 0; i < shape_.puts; ++i) AddPut(txn, shape_.Key(i) + "+", 0);
    for (int64_t left = shape_.ranges; left-- > 0;)
      AddRange(txn, shape_.growing ? shape_.Key(left) : "k");
    return EncodeCommand(kvd::internal::TXN, txn) +
           EncodeLimits({.deletion_bytes = kDeletionBytes});
  }

  const Shape shape_;
  const test::TemporaryDirectory directory_;
  std::deque<absl::AnyInvocable<void() &&>> work_;
  std::unique_ptr<KvStateMachine> machine_;
  Index index_ = 1;
  Revision past_ = 0;
  int64_t compaction_memory_ = 0;
};

Cost CostOf(const Shape& shape) { return Experiment(shape).Run(); }

Shape Mutated(const Shape& parent, Dice& dice) {
  using S = Shape;
  constexpr std::array kNumbers = {&S::keys,        &S::live_every,     &S::key_bytes,
                                   &S::value_bytes, &S::versions,       &S::ranges,
                                   &S::puts,        &S::deleted_before, &S::end_bytes};
  constexpr std::array kChoices = {&S::zeros,   &S::leased,      &S::compacted,
                                   &S::flushed, &S::in_the_past, &S::growing};
  while (true) {
    Shape child = parent;
    for (uint64_t changes = 1 + dice.Below(3); changes > 0; --changes) {
      int64_t& number = child.*kNumbers[dice.Below(kNumbers.size())];
      const auto tenths = static_cast<int64_t>(11 + dice.Below(dice.OneIn(2) ? 20 : 1000));
      number = 1 + (dice.OneIn(3) ? number * 10 / tenths : number * tenths / 10);
      if (dice.OneIn(2)) child.*kChoices[dice.Below(kChoices.size())] = dice.OneIn(2);
      if (dice.OneIn(8)) child.op = static_cast<int64_t>(dice.Below(kOps));
    }
    if (child.keys * child.versions < 1'000'000 && child.Fits()) return child;
  }
}

TEST_CASE("many ranges pass the same deleted keys only a few times") {
  for (const int64_t op : {kCompare, kDelete, kList, kLast, kCount}) {
    for (const bool varied : {false, true}) {
      Shape shape{.keys = 10'000,
                  .live_every = varied ? 1000 : 20'000,
                  .op = op,
                  .compacted = true,
                  .in_the_past = varied,
                  .growing = varied};
      const int64_t once = CostOf(shape).steps;
      shape.ranges = 500;
      INFO(shape.Text());
      CHECK(CostOf(shape).steps < 20 * std::max(once, shape.keys));
    }
  }
}

TEST_CASE("a step of a compaction holds only a few long keys") {
  CHECK(CostOf({.keys = 60, .live_every = 99, .key_bytes = 500'000, .zeros = true}).memory <
        32 * kMiB);
}

TEST_CASE("a deletion and the end of a lease stay within their memory") {
  for (const Shape& shape :
       {Shape{.keys = 300, .key_bytes = 100'000, .op = kDelete, .leased = true},
        Shape{.keys = 300, .key_bytes = 100'000, .op = kRevoke, .leased = true},
        Shape{.keys = 950, .key_bytes = 16'000, .op = kDelete, .zeros = true, .leased = true},
        Shape{.keys = 54'000, .key_bytes = 260, .op = kDelete, .leased = true}}) {
    INFO(shape.Text());
    CHECK(CostOf(shape).memory < kDeletionBytes * 5 / 4);  // The allocator rounds up by a quarter.
  }
}

TEST_CASE("the search finds no entry that is much worse than the largest usual deletion",
          "[search]") {
  if (std::getenv("KVD_CLIMBS") == nullptr) SKIP("./dev test entries runs this search");
  const int climbs = std::stoi(std::getenv("KVD_CLIMBS"));
  fmt::print("KVD_SEED={}\n", test::Seed());
  Dice dice(test::Seed());
  const Shape usual{.keys = 99'000, .key_bytes = 60, .op = kDelete, .leased = true};
  const Cost reference = CostOf(usual);
  const auto print = [](const Shape& shape, const Cost& cost) {
    fmt::print("{:>9} steps {:>4} MiB {:>5} ms  {}\n", cost.steps, cost.memory / kMiB,
               cost.milliseconds, shape.Text());
    std::fflush(stdout);
  };
  print(usual, reference);
  const std::array starts = {
      usual,
      Shape{.keys = 198'000, .live_every = 199'000, .op = kLast, .ranges = 5},
      Shape{.keys = 2000,
            .live_every = 3000,
            .key_bytes = 250,
            .versions = 64,
            .op = kCount,
            .ranges = 5,
            .end_bytes = 300'000,
            .in_the_past = true},
      Shape{.keys = 50'000, .live_every = 99'999, .ranges = 3000, .compacted = true},
      Shape{.keys = 100'000, .live_every = 3, .value_bytes = 1000, .op = kNewest, .ranges = 9},
      Shape{.keys = 4000, .key_bytes = 16'000, .op = kRevoke, .zeros = true, .leased = true},
      Shape{.keys = 5000,
            .versions = 31,
            .op = kList,
            .ranges = 9,
            .flushed = true,
            .in_the_past = true},
      Shape{.keys = 7000,
            .key_bytes = 500,
            .op = kDelete,
            .ranges = 1500,
            .puts = 2500,
            .deleted_before = 7000},
      Shape{.keys = 2000,
            .live_every = 2,
            .key_bytes = 16'000,
            .op = kCount,
            .ranges = 3000,
            .zeros = true,
            .in_the_past = true}};
  for (const Shape& start : starts) {
    for (int64_t Cost::* const goal : {&Cost::steps, &Cost::memory, &Cost::milliseconds}) {
      Shape worst = start;
      Cost most;
      for (int climb = 0; climb < climbs; ++climb) {
        const Shape shape = climb == 0 ? start : Mutated(worst, dice);
        const Cost cost = CostOf(shape);
        INFO(shape.Text());  // Pass it to CostOf for a replay, because times do not repeat.
        // A deletion works mostly outside of RocksDB. In the same time, a read takes 7 to 20 times
        // as many steps.
        CHECK(cost.steps < 20 * reference.steps);
        CHECK(cost.memory < kDeletionBytes * 3 / 2);
        CHECK(cost.milliseconds < 3 * reference.milliseconds);
        if (cost.*goal >= most.*goal) std::tie(worst, most) = std::pair(shape, cost);
      }
      print(worst, most);
    }
  }
}

}  // namespace
}  // namespace kv
