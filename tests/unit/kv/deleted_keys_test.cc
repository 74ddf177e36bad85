// A read must cost what it returns, and not what was deleted or overwritten near it.
// The tests count the steps of RocksDB, so they do not depend on the machine's speed.
#include <rocksdb/env.h>
#include <rocksdb/perf_context.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <map>
#include <set>
#include <string>
#include <thread>

#include "absl/time/clock.h"
#include "base/status.h"
#include "storage/mvcc/mvcc.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

struct AgingStore {
  AgingStore() {
    DatabaseOptions options;
    options.write_ahead_log = false;
    database = OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), options).value();
    REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
    store = Mvcc::Open(database, {}).value();
  }
  void Apply(const auto& change) {
    Batch batch(*store);
    change(batch);
    batch.Finish();
    RequireOk(store->Commit(std::move(batch), {.index = ++index, .term = 1}, 0));
  }
  void Put(const std::string& key, int64_t lease = 0) {
    Apply([&](Batch& batch) { batch.Put(key, "value", lease); });
  }
  void Delete(const std::string& key, std::string_view end = {}) {
    Apply([&](Batch& batch) { batch.DeleteRange(KeyRange::FromRequest(key, end)); });
  }
  void Compact() {
    Apply([](Batch& batch) { batch.SetCompacted(batch.revision()); });
    while (store->CompactStep(1000).value()) continue;
  }
  // Reads as a range request with a limit of 1 does.
  static std::string First(const View& view, const KeyRange& range, Direction direction) {
    KeyIterator keys = view.NewIterator(range, direction);
    if (!keys.Next()) return "";
    std::string first(keys.key());
    if (keys.Next()) RequireOk(view.Count(range).status());
    return first;
  }
  std::string First(const KeyRange& range, Direction direction = Direction::kAscending) const {
    return First(store->Latest(&range), range, direction);
  }
  static std::map<std::string, std::string> List(const View& view, Direction direction) {
    std::map<std::string, std::string> found;
    KeyIterator keys = view.NewIterator(KeyRange::Everything(), direction);
    while (keys.Next()) found.emplace(keys.key(), keys.record().value);
    RequireOk(keys.status());
    return found;
  }
  static void RequireOk(const absl::Status& status) {
    if (!status.ok()) FAIL(Describe(status));
  }

  test::TemporaryDirectory directory;
  std::shared_ptr<Database> database;
  std::shared_ptr<Mvcc> store;
  Index index = 1;
};

// The tombstones and old versions that RocksDB passes during `read`, and its seeks in memtables.
uint64_t StepsOf(const auto& read) {
  rocksdb::PerfContext& counts = *rocksdb::get_perf_context();
  counts.Reset();
  read();
  return counts.internal_key_skipped_count + counts.internal_delete_skipped_count +
         counts.seek_on_memtable_count;
}
constexpr uint64_t kFewSteps = 1000;

std::string Item(int number) { return fmt::format("queue/{:08}", number); }
const KeyRange kQueue = {"queue/", "queue0"};

TEST_CASE_METHOD(AgingStore, "the first key of a queue costs the same after many items") {
  const int backlog = GENERATE(0, 20);
  const bool compacts = GENERATE(false, true);
  for (int item = 0; item < backlog; ++item) Put(Item(item));
  for (int item = 0; item < 6000; ++item) {
    Put(Item(item + backlog));
    const uint64_t steps = StepsOf([&] { REQUIRE(First(kQueue) == Item(item)); });
    REQUIRE(steps < kFewSteps);
    Delete(Item(item));
    if (item == 3000) RequireOk(store->Flush());
    if (compacts && item % 1000 == 0) Compact();
  }
}

TEST_CASE_METHOD(AgingStore, "a lock costs the same after many sessions with random ids") {
  const Direction direction = GENERATE(Direction::kAscending, Direction::kDescending);
  const View old = store->Latest();  // A long read must not keep the ranges apart for ever.
  Dice dice(test::Seed());
  CAPTURE(test::Seed());
  for (int session = 0; session < 3000; ++session) {
    const std::string key = fmt::format("lock/{:x}", dice.Below(1'000'000'000));
    Put(key);
    const uint64_t steps = StepsOf([&] { REQUIRE(First({"lock/", "lock0"}, direction) == key); });
    REQUIRE(steps < kFewSteps);
    Delete(key);
  }
}

TEST_CASE_METHOD(AgingStore, "the keys of a lease cost the same after many were deleted") {
  constexpr int64_t kLease = 7;
  Put("z", kLease);
  for (int item = 0; item < 3000; ++item) {
    Put(Item(item), kLease);
    Delete(Item(item));
    const auto read = [&] { REQUIRE(store->Latest().FindAttached(kLease, "").value() == "z"); };
    REQUIRE(StepsOf(read) < kFewSteps);
  }
}

TEST_CASE_METHOD(AgingStore, "only the first read passes deleted keys, although others write") {
  const auto fill = [](Batch& batch) {
    for (int item = 0; item < 20'000; ++item) batch.Put(Item(item), "value", 0);
  };
  Apply(fill);
  Delete(kQueue.first, kQueue.end);
  const View before = store->Latest(&kQueue);
  Put(Item(10'000));
  CHECK(StepsOf([&] { CHECK(First(before, kQueue, Direction::kAscending).empty()); }) > 20'000);
  CHECK(StepsOf([&] { CHECK(First(kQueue) == Item(10'000)); }) < kFewSteps);

  // The empty ranges between these keys are so small that a seek would be slower than a step.
  Apply(fill);
  KeyIterator keys = store->Latest().NewIterator(kQueue, Direction::kAscending);
  rocksdb::get_perf_context()->Reset();
  int listed = 0;
  while (keys.Next()) ++listed;
  CHECK(listed == 20'000);
  CHECK(rocksdb::get_perf_context()->seek_on_memtable_count < 10);
  Delete(kQueue.first, kQueue.end);
  rocksdb::get_perf_context()->Reset();
  CHECK(First(kQueue).empty());
  CHECK(rocksdb::get_perf_context()->seek_on_memtable_count < 1000);
}

auto PutItems(int count) {
  return [count](Batch& batch) {
    for (int item = 0; item < count; ++item) batch.Put(Item(item), "value", 0);
  };
}

TEST_CASE_METHOD(AgingStore, "a list does not pass all old versions of its keys") {
  for (int version = 0; version < 300; ++version) Apply(PutItems(20));
  CHECK(StepsOf([&] { List(store->Latest(), Direction::kAscending); }) < kFewSteps);
}

TEST_CASE_METHOD(AgingStore, "old versions are flushed away when lists skip them, and not before") {
  for (int version = 0; version < 300; ++version) Apply(PutItems(20));
  const auto steps_of_a_list = [&] {
    return StepsOf([&] { REQUIRE(List(store->Latest(), Direction::kAscending).size() == 20); });
  };
  for (int list = 0; list < 10; ++list) {
    CHECK(steps_of_a_list() > 100);
    RequireOk(store->Reclaim(Mvcc::Space::kEnough));
  }
  CHECK(store->DurableState().value().revision == 1);
  // RocksDB flushes in the background. The deadline only ends a test that has failed.
  const absl::Time deadline = absl::Now() + absl::Minutes(2);
  while (steps_of_a_list() > 50 && absl::Now() < deadline)
    RequireOk(store->Reclaim(Mvcc::Space::kEnough));
  CHECK(steps_of_a_list() <= 50);
}

TEST_CASE_METHOD(AgingStore, "lists can't make a store flush until it has countless files") {
  Dice dice(test::Seed());
  for (int file = 0; file < 40; ++file) {
    // Make each history file too large to be merged, even after compression.
    for (int version = 0; version < 200; ++version) {
      std::string noise(1000, '\0');
      for (char& byte : noise) byte = static_cast<char>(dice.Below(256));
      Apply([&](Batch& batch) { batch.Put(Item(0), noise, 0); });
    }
    RequireOk(store->Flush());
  }
  const Revision flushed = store->DurableState().value().revision;
  for (int version = 0; version < 300; ++version) Apply(PutItems(20));
  for (int list = 0; list < 3000; ++list) {
    List(store->Latest(), Direction::kAscending);
    if (list % 100 == 0) RequireOk(store->Reclaim(Mvcc::Space::kEnough));
  }
  CHECK(store->DurableState().value().revision == flushed);
}

TEST_CASE_METHOD(AgingStore, "an idle store keeps only the cached records that clients have read") {
  constexpr int kItems = 5000;
  const auto reclaim = [this](int calls) {
    for (int call = 0; call < calls; ++call) RequireOk(store->Reclaim(Mvcc::Space::kEnough));
  };
  const auto database_reads = [this](int step) {
    StepsOf([&] {
      for (int item = 0; item < kItems; item += step)
        REQUIRE(store->GetCurrent(Item(item))->record);
    });
    return rocksdb::get_perf_context()->get_from_memtable_count;
  };
  Apply(PutItems(kItems));
  const uint64_t full = store->Memory().caches;
  CHECK(database_reads(/*step=*/10) == 0);
  for (int write = 0; write < 3; ++write) {
    Apply(PutItems(kItems));
    reclaim(15);
  }
  CHECK(store->Memory().caches >= full);
  reclaim(15);
  CHECK(store->Memory().caches < full / 5);
  CHECK(database_reads(/*step=*/10) == 0);
  CHECK(database_reads(/*step=*/1) == kItems - kItems / 10);
}

TEST_CASE_METHOD(AgingStore, "files are merged when lists search them, and not before") {
  for (int file = 0; file < 20; ++file) {
    Apply(PutItems(100));
    RequireOk(store->Flush());
    RequireOk(store->Reclaim(Mvcc::Space::kEnough));
  }
  const auto seeks_of_a_list = [&] {
    StepsOf([&] { REQUIRE(List(store->Latest(), Direction::kAscending).size() == 100); });
    return rocksdb::get_perf_context()->seek_child_seek_count;
  };
  CHECK(seeks_of_a_list() >= uint64_t{20} * 100);
  // RocksDB merges in the background. The deadline only ends a test that has failed.
  const absl::Time deadline = absl::Now() + absl::Minutes(2);
  while (seeks_of_a_list() > 10 && absl::Now() < deadline)
    RequireOk(store->Reclaim(Mvcc::Space::kEnough));
  CHECK(seeks_of_a_list() <= 10);
}

TEST_CASE_METHOD(AgingStore, "a list from before a change of all keys does not search for each") {
  Apply(PutItems(2000));
  const Revision before = store->applied_state().revision;
  SECTION("a deletion") { Delete(kQueue.first, kQueue.end); }
  SECTION("an import") { Apply(PutItems(4000)); }
  StepsOf([&] { CHECK(List(store->At(before).value(), Direction::kAscending).size() == 2000); });
  const rocksdb::PerfContext& counts = *rocksdb::get_perf_context();
  CHECK(counts.get_from_memtable_count + counts.seek_on_memtable_count < 50);
}

TEST_CASE_METHOD(AgingStore, "each old revision has its keys after runs of changes") {
  CAPTURE(test::Seed());
  Dice dice(test::Seed());
  std::map<std::string, std::string> keys;
  std::map<Revision, std::map<std::string, std::string>> past;
  for (int round = 0; round < 120; ++round) {
    const int first = static_cast<int>(dice.Below(60));
    const int end = first + static_cast<int>(dice.Below(90));
    const bool deletes = dice.Below(round < 60 ? 3 : 30) == 0;
    Apply([&](Batch& batch) {
      for (int item = first; item < end; ++item) {
        if (deletes) {
          batch.DeleteRange(KeyRange::FromRequest(Item(item), {}));
          keys.erase(Item(item));
        } else {
          batch.Put(Item(item), keys[Item(item)] = fmt::format("{} {}", round, item), 0);
        }
        if (dice.Below(40) == 0) batch.Put("other", keys["other"] = Item(item), 0);
        if (dice.Below(4) == 0) batch.Finish();
      }
    });
    past[store->applied_state().revision] = keys;
    for (const auto& [revision, expected] : past) {
      if (dice.Below(10) != 0) continue;
      for (const Direction direction : {Direction::kAscending, Direction::kDescending})
        REQUIRE(List(store->At(revision).value(), direction) == expected);
    }
  }
}

TEST_CASE_METHOD(AgingStore, "cursors of old and new views find each row among tombstones") {
  CAPTURE(test::Seed());
  Dice dice(test::Seed());
  // The ring of puts keeps only the beginning of long keys.
  const std::string prefix = "x" + std::string(GENERATE(size_t{0}, 116, 200), 'p');
  const auto key_of = [&](uint64_t number) {
    return fmt::format("{}{:03}", prefix, number / 2) + std::string(number % 2, '\0');
  };
  constexpr uint64_t kKeys = 600;
  struct Moment {
    std::shared_ptr<const DatabaseView> view;
    std::set<std::string> keys;
  };
  std::vector<Moment> moments(4, {database->View(), {}});
  std::set<std::string> keys;
  for (int round = 1; round < 900; ++round) {
    WriteSet writes;
    const uint64_t first = dice.Below(kKeys);
    for (uint64_t at = first, end = first + dice.Below(100); at < end; ++at) {
      if (round % 8 != 0 && keys.erase(key_of(at)) == 0) continue;
      if (round % 8 == 0) writes.Put(key_of(at), "");
      keys.erase(key_of(at));
      writes.Delete(key_of(at));
    }
    for (uint64_t puts = dice.Below(5); puts > 0; --puts)
      writes.Put(*keys.insert(key_of(dice.Below(kKeys))).first, "");
    RequireOk(database->Write(writes, Sync::kNo));
    if (round % 250 == 0) RequireOk(database->Flush());
    for (size_t i = 0; i < moments.size(); ++i) {
      if (dice.Below(uint64_t{1} << (3 * i)) == 0) moments[i] = {database->View(), keys};
    }

    const Moment& moment = moments[dice.Below(2) == 0 ? 0 : dice.Below(moments.size())];
    const uint64_t from = dice.Below(kKeys / 2);
    const std::string lower = key_of(from), upper = key_of(from + 1 + dice.Below(kKeys));
    const std::set<std::string> rows(moment.keys.lower_bound(lower),
                                     moment.keys.lower_bound(upper));
    const auto cursor = moment.view->NewCursor(lower, upper);
    auto expected = rows.end();
    const auto before = [&](auto row) { return row == rows.begin() ? rows.end() : std::prev(row); };
    for (int move = 0; move < 12; ++move) {
      const std::string target = key_of(dice.Below(kKeys));
      const bool forwards = dice.Below(2) == 0;
      if (expected == rows.end() || dice.Below(6) == 0) {
        forwards ? cursor->Seek(target) : cursor->SeekForPrev(target);
        expected = forwards ? rows.lower_bound(target) : before(rows.upper_bound(target));
      } else {
        forwards ? cursor->Next() : cursor->Prev();
        expected = forwards ? std::next(expected) : before(expected);
      }
      RequireOk(cursor->status());
      REQUIRE((cursor->Valid() ? cursor->key() : "") == (expected == rows.end() ? "" : *expected));
    }
  }
}

TEST_CASE_METHOD(AgingStore, "readers beside a writer miss no key") {
  std::atomic<bool> done = false;
  std::atomic<int> wrong = 0;
  const auto read = [&] {
    while (!done) {
      const View view = store->Latest();
      int64_t keys = 0;
      for (KeyIterator all = view.NewIterator(kQueue, Direction::kAscending); all.Next();) ++keys;
      if (keys != view.applied_state().keys) ++wrong;
    }
  };
  {
    const std::jthread one(read), two(read);
    Dice dice(test::Seed());
    for (int round = 0; round < 10'000; ++round) {
      const std::string key = Item(static_cast<int>(dice.Below(1'000'000)));
      round % 3 == 0 ? Delete(kQueue.first, key) : Put(key);
    }
    done = true;
  }
  CHECK(wrong == 0);
}

}  // namespace
}  // namespace kv
