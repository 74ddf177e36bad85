// Long keys must not slow down the access to other keys (storage/README.md, "Long keys").
#include <rocksdb/env.h>
#include <rocksdb/perf_context.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <map>
#include <string>

#include "base/status.h"
#include "storage/mvcc/mvcc.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

// A store with short keys below a/ and z/. The tests add long keys below m/.
struct SharedStore {
  SharedStore() {
    Open();
    Put("a/", 250);
    Put("z/", 100);
  }
  void Open() {
    const bool exists = store != nullptr;
    store.reset();
    database.reset();
    DatabaseOptions options;
    options.write_ahead_log = false;
    options.memtable_bytes = size_t{128} << 20;
    database = OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), options).value();
    if (!exists) REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
    store = Mvcc::Open(database, {}).value();
  }
  void Put(const std::string& prefix, int keys) {
    Batch batch(*store);
    for (int i = 0; i < keys; ++i) batch.Put(fmt::format("{}{:03}", prefix, i), "v", 0);
    batch.Finish();
    const auto committed = store->Commit(std::move(batch), {.index = ++index, .term = 1}, 0);
    REQUIRE(committed.ok());
  }
  int64_t Count(const KeyRange& range) const { return store->Latest(&range).Count(range).value(); }

  test::TemporaryDirectory directory;
  std::shared_ptr<Database> database;
  std::shared_ptr<Mvcc> store;
  Index index = 1;
};

std::string LongPrefix(size_t bytes) {
  Dice dice(1);
  std::string prefix = "m/";
  while (prefix.size() < bytes) prefix += static_cast<char>(dice.Below(256));
  return prefix;
}

TEST_CASE_METHOD(SharedStore,
                 "long keys in a file neither fill its index nor are read with others") {
  constexpr size_t kBytes = 200'000;
  Put(LongPrefix(kBytes), 60);
  REQUIRE(store->Flush().ok());
  Open();
  CHECK(database->Memory().caches < 15 * kBytes);  // The cache holds the index.
  rocksdb::PerfContext& counters = *rocksdb::get_perf_context();
  counters.Reset();
  Put("a/", 250);
  CHECK(counters.block_read_byte < uint64_t{250} * 4096);
  counters.Reset();
  CHECK(Count({"", "a0"}) == 250);
  CHECK(Count({"z/", ""}) == 100);
  CHECK(counters.iter_read_bytes < kBytes);
  counters.Reset();
  CHECK(Count({"mine/", "mine0"}) == 0);
  CHECK(counters.block_read_byte < kBytes);
}

TEST_CASE_METHOD(SharedStore, "a bucket of short keys does not begin with a long key") {
  Put(LongPrefix(kLongKeyBytes), 200);
  REQUIRE(store->Flush().ok());
  CHECK(database->Get(BucketKey("z/000")).value().has_value());
  Put(LongPrefix(kLongKeyBytes), 999);
  CHECK(Count({"m/", "m0"}) == 999);
  CHECK(Count({"z/", ""}) == 100);
}

TEST_CASE_METHOD(SharedStore, "long keys keep their order in memtables and files") {
  Dice dice(test::Seed());
  const std::string prefix = "x" + LongPrefix(50'000);
  const auto draw = [&] { return prefix + std::to_string(dice.Below(200)); };
  std::map<std::string, std::string> expected;
  for (int step = 1; step < 900; ++step) {
    WriteSet writes;
    const std::string put = draw(), deleted = draw(), target = draw(), upper = draw();
    writes.Put(put, expected[put] = std::to_string(step));
    writes.Delete(deleted);
    expected.erase(deleted);
    REQUIRE(database->Write(writes, Sync::kNo).ok());
    if (step % 300 == 0) REQUIRE(database->Flush().ok());

    const auto rows = database->View()->NewCursor("x", upper);
    const auto value = [&] { return std::string(rows->Valid() ? rows->value() : ""); };
    const auto next = target < upper ? expected.upper_bound(target) : expected.lower_bound(upper);
    rows->SeekForPrev(target);
    REQUIRE(value() == (next == expected.begin() ? "" : std::prev(next)->second));
    if (!rows->Valid()) continue;
    rows->Next();
    REQUIRE(value() == (next == expected.lower_bound(upper) ? "" : next->second));
  }
}

}  // namespace
}  // namespace kv
