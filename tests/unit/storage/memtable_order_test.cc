#include "storage/db/memtable_order.h"

#include <rocksdb/db.h>
#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>
#include <random>
#include <string>
#include <vector>

#include "tests/support/seed.h"

namespace kv {
namespace {

// Writes random rows. Returns what each of several snapshots lists, and what its Gets find.
std::vector<std::string> RowsOfMemtable(rocksdb::Options options, uint64_t seed) {
  const std::unique_ptr<rocksdb::Env> memory(rocksdb::NewMemEnv(rocksdb::Env::Default()));
  options.env = memory.get();
  options.create_if_missing = true;
  std::conditional_t<(ROCKSDB_MAJOR < 10), rocksdb::DB*, std::unique_ptr<rocksdb::DB>> opened = {};
  REQUIRE(rocksdb::DB::Open(options, "/db", &opened).ok());
  const std::unique_ptr<rocksdb::DB> db(std::exchange(opened, nullptr));
  std::mt19937_64 random(seed);
  const auto some_key = [&random] {
    // With its tag, a key of 120 bytes needs a varint of two bytes, and one of 16 376 three.
    constexpr size_t kSizes[] = {0, 6, 14, 30, 118, 16'374};
    std::string key(kSizes[random() % std::size(kSizes)], 'k');
    for (uint64_t more = random() % 4; more > 0; --more) key += "\x00k\xff"[random() % 3];
    return key;
  };
  std::vector<rocksdb::ReadOptions> moments(4);
  for (rocksdb::ReadOptions& moment : moments) {
    for (int i = 0; i < 300; ++i) {
      const std::string key = some_key();
      REQUIRE((i % 3 == 0 ? db->Delete({}, key) : db->Put({}, key, std::to_string(i))).ok());
    }
    moment.snapshot = db->GetSnapshot();
  }
  std::vector<std::string> rows;
  for (const rocksdb::ReadOptions& moment : moments) {
    const std::unique_ptr<rocksdb::Iterator> row(db->NewIterator(moment));
    for (row->SeekToFirst(); row->Valid(); row->Next()) {
      rows.push_back(row->key().ToString() + row->value().ToString());
      db->Get(moment, some_key(), &rows.emplace_back()).PermitUncheckedError();
    }
    db->ReleaseSnapshot(moment.snapshot);
  }
  return rows;
}

TEST_CASE("a memtable orders its rows as RocksDB's own does") {
  const uint64_t seed = test::Seed();
  CAPTURE(seed);
  rocksdb::Options ours;
  ours.memtable_factory = NewMemtableFactory();
  const std::vector<std::string> expected = RowsOfMemtable({}, seed);
  CHECK(expected.size() > 100);
  CHECK((RowsOfMemtable(ours, seed) == expected));
}

}  // namespace
}  // namespace kv
