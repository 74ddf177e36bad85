#include "storage/db/scan_cache.h"

#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>

#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

TEST_CASE("cursors that share a scan cache read what the database's own cursors read") {
  Dice dice(test::Seed());
  const auto draw = [&] {  // With few letters, keys are often equal or adjacent.
    std::string key = "k";
    for (uint64_t left = dice.Below(6); left > 0; --left) key += static_cast<char>(dice.Below(3));
    return key;
  };
  const test::TemporaryDirectory directory;
  DatabaseOptions options;
  options.write_ahead_log = false;
  const auto database =
      OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), options).value();
  for (int round = 0; round < 100; ++round) {
    WriteSet writes;
    for (int i = 0; i < 20; ++i) {
      dice.OneIn(2) ? writes.Delete(draw()) : writes.Put(draw(), std::string(dice.Below(900), 'v'));
    }
    REQUIRE(database->Write(writes, Sync::kNo).ok());
    const auto view = database->View();
    const auto cached = WithScanCache(view, dice.OneIn(2) ? dice.Below(9000) : SIZE_MAX);
    std::vector<std::pair<std::unique_ptr<Cursor>, std::unique_ptr<Cursor>>> cursors;
    while (cursors.size() < 12) {
      const std::string lower = draw(), upper = draw();
      if (lower < upper) cursors.emplace_back(view->Scan(lower, upper), cached->Scan(lower, upper));
    }
    for (int step = 0; step < 300; ++step) {
      const auto& [expected, actual] = cursors[dice.Below(cursors.size())];
      const uint64_t move = dice.Below(expected->Valid() ? 8 : 2);
      const std::string target = draw();
      for (Cursor* cursor : {expected.get(), actual.get()}) {
        if (move == 0) cursor->Seek(target);
        if (move == 1) cursor->SeekForPrev(target);
        if (move > 1) move % 2 == 0 ? cursor->Next() : cursor->Prev();
      }
      REQUIRE(actual->Valid() == expected->Valid());
      if (!expected->Valid()) continue;
      REQUIRE(std::string(actual->key()) == std::string(expected->key()));
      REQUIRE(actual->value().size() == expected->value().size());
    }
  }
}

}  // namespace
}  // namespace kv
