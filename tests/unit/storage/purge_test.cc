#include <fmt/format.h>
#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <map>
#include <random>
#include <thread>

#include "base/file.h"
#include "storage/db/database.h"
#include "storage/disk/files.h"
#include "tests/support/seed.h"
#include "tests/support/temporary_directory.h"

namespace kv::test {
namespace {

// A database with random values. LZ4 stores these as they are, so a search of the files finds them.
struct PurgedStore {
  explicit PurgedStore(bool write_ahead_log) {
    options.write_ahead_log = write_ahead_log;
    options.memtable_bytes = 64 << 10;
    Reopen();
  }
  void Reopen() {
    database.reset();
    database = OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), options).value();
  }
  void Change() {
    const char table = "hkw"[random() % 3];
    const std::string key = fmt::format("{}{}", table, random() % 100);
    if (const auto old = live.extract(key)) dead.push_back(old.mapped());
    WriteSet writes;
    if (random() % 3 == 0) {
      writes.Delete(key);
    } else {
      std::string& value = live[key] = std::string(table == 'w' ? 2000 : 50, '\0');
      for (char& byte : value) byte = static_cast<char>(random());
      writes.Put(key, value);
    }
    REQUIRE(database->Write(writes, Sync::kNo).ok());
  }
  ptrdiff_t CountInFiles(const std::vector<std::string>& values) const {
    std::string all;
    const auto names = ListDirectory(rocksdb::Env::Default(), directory.path("db")).value();
    for (const std::string& name : names)
      all += ReadWholeFile(directory.path("db/" + name)).value_or("");
    return std::ranges::count_if(
        values, [&](auto& value) { return all.find(value.substr(20, 12)) != all.npos; });
  }

  const TemporaryDirectory directory;
  std::mt19937_64 random{Seed()};
  DatabaseOptions options;
  std::unique_ptr<Database> database;
  std::map<std::string, std::string> live;
  std::vector<std::string> dead;
};

TEST_CASE("a purge waits for old views, removes all dead values, and keeps the live ones") {
  const bool write_ahead_log = GENERATE(false, true);
  CAPTURE(Seed(), write_ahead_log);
  PurgedStore store(write_ahead_log);
  for (int round = 0; round < 4; ++round) {
    // The views make compactions keep dead rows, also in the last level.
    std::vector<std::shared_ptr<const DatabaseView>> views;
    for (int change = 0; change < 1000; ++change) {
      store.Change();
      if (change % 200 == 0) views.push_back(store.database->View());
      if (change % 150 == 0 && !write_ahead_log) REQUIRE(store.database->Reclaim().ok());
    }
    const std::vector<std::string> dead = std::exchange(store.dead, {});
    const std::unique_ptr<PurgePass> pass = store.database->Purge();
    CHECK(absl::IsResourceExhausted(pass->Step(/*spare_bytes=*/0).status()));
    CHECK(pass->Step(UINT64_MAX).value().awaited == "a long read or download");
    CHECK(store.CountInFiles(dead) > 0);
    views.clear();
    for (int steps = 0; !pass->Step(UINT64_MAX).value().done; std::this_thread::yield()) {
      if (++steps < 100) store.Change();
    }
    CHECK(store.CountInFiles(dead) == 0);
    REQUIRE(store.database->Flush().ok());
    store.Reopen();
    for (const auto& [key, value] : store.live) REQUIRE(store.database->Get(key).value() == value);
  }
}

}  // namespace
}  // namespace kv::test
