#include "storage/mvcc/mvcc.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <chrono>
#include <set>
#include <string>
#include <thread>

#include "base/status.h"
#include "storage/disk/files.h"
#include "storage/mvcc/history_reader.h"
#include "tests/support/rounds.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

std::shared_ptr<Database> OpenDatabaseAt(const std::string& path,
                                         size_t memtable_bytes = size_t{1} << 20) {
  DatabaseOptions options;
  options.write_ahead_log = false;
  options.memtable_bytes = memtable_bytes;
  absl::StatusOr<std::unique_ptr<Database>> database =
      OpenRocksDatabase(rocksdb::Env::Default(), path, options);
  INFO(Describe(database.status()));
  REQUIRE(database.ok());
  return *std::move(database);
}

std::shared_ptr<Mvcc> OpenMvcc(std::shared_ptr<Database> database) {
  absl::StatusOr<std::shared_ptr<Mvcc>> store =
      Mvcc::Open(std::move(database), {.cache_bytes = size_t{1} << 16});
  INFO(Describe(store.status()));
  REQUIRE(store.ok());
  return *std::move(store);
}

std::shared_ptr<Mvcc> CreateMvcc(const std::string& path, size_t memtable_bytes = size_t{1} << 20) {
  std::shared_ptr<Database> database = OpenDatabaseAt(path, memtable_bytes);
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  return OpenMvcc(std::move(database));
}

void Commit(Mvcc& store, Batch batch) {
  const Position applied{.index = store.applied_state().applied.index + 1, .term = 1};
  const absl::Status status = store.Commit(std::move(batch), applied, 0);
  INFO(Describe(status));
  REQUIRE(status.ok());
}

std::string Key(uint64_t number) { return fmt::format("/some/prefix/{:06}", number); }

// Counts random ranges at `revision`, when there were `keys`.
void CheckCounts(const Mvcc& store, const std::set<std::string>& keys, Dice& dice, uint64_t space,
                 Revision revision = 0) {
  for (int i = 0; i < 20; ++i) {
    KeyRange range{.first = Key(dice.Below(space)), .end = Key(dice.Below(space))};
    if (dice.OneIn(4)) range.end.clear();
    if (dice.OneIn(4)) range.first.clear();
    int64_t expected = 0;
    if (!range.empty()) {
      const auto first = keys.lower_bound(range.first);
      const auto end = range.unbounded() ? keys.end() : keys.lower_bound(range.end);
      expected = std::distance(first, end);
    }
    const absl::StatusOr<View> view = store.At(revision, &range);
    REQUIRE(view.ok());
    const absl::StatusOr<int64_t> counted = view->Count(range);
    REQUIRE(counted.ok());
    REQUIRE(*counted == expected);
  }
}

// Counts the accesses of a read to the database.
class CountingView : public DatabaseView {
 public:
  explicit CountingView(std::shared_ptr<const DatabaseView> data) : data_(std::move(data)) {}
  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    ++reads;
    return data_->Get(key);
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override {
    ++searches;
    return data_->NewCursor(lower, upper);
  }
  mutable int reads = 0;
  mutable int searches = 0;

 private:
  const std::shared_ptr<const DatabaseView> data_;
};

}  // namespace

// The bytes of all rows that data_bytes() counts, read from the database.
uint64_t CountRowBytes(Database& database) {
  uint64_t bytes = 0;
  for (const std::string_view table : {"a", "h", "k", "v", "w"}) {
    const std::string upper(1, static_cast<char>(table.front() + 1));
    const std::shared_ptr<const DatabaseView> view = database.View();
    const std::unique_ptr<Cursor> rows = view->NewCursor(table, upper);
    for (rows->Seek(table); rows->Valid(); rows->Next()) {
      bytes += rows->key().size() + rows->value().size();
    }
    REQUIRE(rows->status().ok());
  }
  return bytes;
}

void CompactAll(Mvcc& store) {
  Batch batch(store);
  batch.SetCompacted(batch.revision());
  batch.Finish();
  Commit(store, std::move(batch));
  for (absl::StatusOr<bool> more = true; *more;) {
    more = store.CompactStep(7);
    REQUIRE(more.ok());
  }
}

TEST_CASE("the size of the data is exact, and survives a restart") {
  const test::TemporaryDirectory directory;
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  std::shared_ptr<Database> database = OpenDatabaseAt(directory.path("db"));
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  std::shared_ptr<Mvcc> store = OpenMvcc(database);
  for (int round = 0; round < 300; ++round) {
    Batch batch(*store);
    for (uint64_t commands = 1 + dice.Below(4); commands > 0; --commands) {
      const std::string key = Key(dice.Below(40));
      if (dice.OneIn(4)) {
        batch.DeleteRange({.first = key, .end = Key(dice.Below(40))});
      } else {
        const auto lease = static_cast<int64_t>(dice.Below(3));
        batch.Put(key, std::string(dice.OneIn(3) ? dice.Below(3000) : dice.Below(300), 'v'), lease);
      }
      batch.Finish();
    }
    Commit(*store, std::move(batch));
    if (dice.OneIn(20)) CompactAll(*store);
    REQUIRE(store->data_bytes() == CountRowBytes(*database));
    if (dice.OneIn(30)) {
      const uint64_t before = store->data_bytes();
      store = OpenMvcc(database);
      REQUIRE(store->data_bytes() == before);
    }
  }
  // Nothing is left of deleted values.
  Batch batch(*store);
  batch.DeleteRange(KeyRange::Everything());
  batch.Finish();
  Commit(*store, std::move(batch));
  CompactAll(*store);
  const std::unique_ptr<Cursor> values = database->View()->NewCursor(ValueKey(0, 0), ValueUpper());
  values->Seek(ValueKey(0, 0));
  CHECK(!values->Valid());
}

// The disk space follows a compaction, even if nobody writes.
void AwaitSize(
    Mvcc& store, uint64_t bytes_max, Mvcc::Space space = Mvcc::Space::kEnough,
    const std::function<void()>& meanwhile = [] {}) {
  const auto until = std::chrono::steady_clock::now() + std::chrono::minutes(2);
  while (store.SizeOnDisk() > bytes_max) {
    INFO(store.SizeOnDisk() << " bytes on the disk for " << store.data_bytes());
    REQUIRE(std::chrono::steady_clock::now() < until);
    meanwhile();
    REQUIRE(store.Reclaim(space).ok());
    std::this_thread::sleep_for(std::chrono::milliseconds(20));
  }
}

// Puts the first `keys` keys, one in each batch. Each value is the key's number and the same
// `bytes` random bytes, which the database cannot compress. Returns these bytes.
std::string PutLargeValues(Mvcc& store, uint64_t keys, size_t bytes) {
  Dice dice(7);
  std::string value(bytes, 'x');
  for (char& byte : value) byte = static_cast<char>(dice.Below(256));
  for (uint64_t key = 0; key < keys; ++key) {
    Batch batch(store);
    batch.Put(Key(key), std::to_string(key) + value, 0);
    batch.Finish();
    Commit(store, std::move(batch));
  }
  return value;
}

TEST_CASE("a compaction frees the values that the compacted revision deleted") {
  const size_t value_bytes = GENERATE(kOutOfLineBytesMin - 8, size_t{100'000});
  // With the larger memtable, there are so few files that the database has never merged them.
  const size_t memtable_bytes = GENERATE(size_t{1} << 20, size_t{16} << 20);
  CAPTURE(value_bytes, memtable_bytes);
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path("db"), memtable_bytes);
  // 60 MB, which is more than the database holds in memory.
  const uint64_t keys = 60'000'000 / value_bytes;
  const std::string value = PutLargeValues(*store, keys, value_bytes);
  Batch batch(*store);
  REQUIRE(batch.DeleteRange(KeyRange::Everything()).size() == keys);
  batch.Finish();
  Commit(*store, std::move(batch));
  CHECK(store->data_bytes() > keys * value.size());
  CompactAll(*store);
  CHECK(store->data_bytes() < 100 * keys);
  AwaitSize(*store, size_t{32} << 20);
  // A watch from the compacted revision still gets its deletions.
  const absl::StatusOr<std::vector<RevisionEvents>> events =
      store->Latest().History(store->applied_state().revision, 1000);
  REQUIRE(events.ok());
  CHECK(events->front().events.size() == keys);
}

TEST_CASE("a store that is short of space frees the space of a deleted third") {
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path("db"), size_t{16} << 20);
  constexpr uint64_t kKeys = 300;
  PutLargeValues(*store, kKeys, 1'000'000);
  Batch batch(*store);
  batch.DeleteRange({.first = Key(0), .end = Key(kKeys / 3)});
  batch.Finish();
  Commit(*store, std::move(batch));
  CompactAll(*store);
  REQUIRE(store->Flush().ok());
  AwaitSize(*store, store->data_bytes() / 4 * 5 + (size_t{32} << 20), Mvcc::Space::kShort);
}

TEST_CASE("files of which some large values are left make room") {
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path("db"));
  constexpr uint64_t kKeys = 12'000;  // 120 MB.
  const std::string value = PutLargeValues(*store, kKeys, 10'000);
  // Every file keeps a tenth of its values.
  for (uint64_t key = 0; key < kKeys; ++key) {
    if (key % 10 == 0) continue;
    Batch batch(*store);
    batch.DeleteRange(KeyRange::FromRequest(Key(key), {}));
    batch.Finish();
    Commit(*store, std::move(batch));
  }
  CompactAll(*store);
  const uint64_t data = store->data_bytes();
  CHECK(data < kKeys / 10 * (value.size() + 200) + kKeys * 10);
  // Other values come and go meanwhile, more often than the database is merged through all levels.
  int calls = 0;
  AwaitSize(*store, 2 * data + (size_t{32} << 20), Mvcc::Space::kEnough, [&] {
    if (++calls % 4 != 0) return;
    Batch batch(*store);
    batch.Put("hot", std::string(size_t{33} << 20, 'x'), 0);
    batch.Finish();
    batch.Put("hot", "", 0);
    batch.Finish();
    Commit(*store, std::move(batch));
    CompactAll(*store);
  });
  AwaitSize(*store, data / 2 * 3 + (size_t{32} << 20), Mvcc::Space::kShort);
  for (uint64_t key = 0; key < kKeys; key += 10) {
    const absl::StatusOr<KeyRecordPtr> record = store->Latest().Get(Key(key));
    REQUIRE(record.ok());
    REQUIRE((*record)->value == std::to_string(key) + value);
  }
}

TEST_CASE("the events of a batch are those of the history, also of keys that change twice") {
  test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path());
  const auto told = [](const std::vector<RevisionEvents>& revisions) {
    std::string out;
    for (const RevisionEvents& at : revisions) {
      for (const KeyEvent& event : at.events) {
        out += fmt::format("{} {}{} was {}\n", at.revision, event.key,
                           event.record->tombstone ? " deleted" : "=" + event.record->value,
                           event.previous == nullptr ? "-" : event.previous->value);
      }
    }
    return out;
  };
  Batch batch(*store);
  batch.Put("a", "1", 0);
  batch.Finish();
  batch.Put("b", "2", 0);
  batch.DeleteRange(KeyRange::Everything());
  batch.Put("a", "3", 0);
  batch.DeleteRange(KeyRange::Everything());
  batch.Finish();
  batch.Put("b", "4", 0);
  batch.Finish();
  const std::string events = told(*batch.Events());
  CHECK(events ==
        "2 a=1 was -\n3 b=2 was -\n3 a deleted was 1\n3 b deleted was -\n3 a=3 was -\n"
        "3 a deleted was 1\n4 b=4 was -\n");
  Commit(*store, std::move(batch));
  CHECK(told(*store->Latest().History(2, 100)) == events);
  // Reads of old revisions step over the versions between.
  CHECK(store->At(2)->Get("a").value()->value == "1");
  CHECK(store->At(3)->Get("a").value() == nullptr);
  CHECK(store->At(2)->Get("b").value() == nullptr);
  CHECK(store->At(3)->Get("b").value() == nullptr);

  Batch compaction(*store);
  compaction.SetCompacted(3);
  Commit(*store, std::move(compaction));
  CHECK(told(*store->Latest().History(3, 100)) ==
        "3 b deleted was -\n3 a deleted was -\n4 b=4 was -\n");
}

TEST_CASE("the events of a revision hold a bounded amount of the values that it replaced") {
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path());
  const std::string value(size_t{1} << 20, 'x');
  const auto with_previous = [&value](const RevisionEvents& revision) {
    return std::ranges::count_if(revision.events, [&value](const KeyEvent& event) {
      return event.previous != nullptr && event.previous->value == value;
    });
  };
  constexpr uint64_t kKeys = 40;
  Batch puts(*store);
  for (uint64_t key = 0; key < kKeys; ++key) puts.Put(Key(key), value, 0);
  puts.Finish();
  Commit(*store, std::move(puts));
  Batch deletion(*store);
  deletion.DeleteRange(KeyRange::Everything());
  deletion.Finish();
  CHECK(with_previous(deletion.Events()->front()) == 32);
  Commit(*store, std::move(deletion));

  const std::vector<RevisionEvents> history = store->Latest().History(2, 1000).value();
  REQUIRE(history.size() == 2);
  CHECK(history.back().events.size() == kKeys);
  CHECK(with_previous(history.back()) == 32);
  // The history has the values of the puts only as those that the deletion replaced.
  CHECK(std::ranges::all_of(history.front().events, [&value](const KeyEvent& event) {
    return event.record->value == value;
  }));

  // The values of other keys are not read, so they do not count.
  const auto last = [](std::string_view key) { return key == Key(kKeys - 1); };
  const std::vector<RevisionEvents> few = store->Latest().History(2, 1000, SIZE_MAX, last).value();
  REQUIRE(few.size() == 2);
  CHECK(few.back().events.size() == 1);
  CHECK(with_previous(few.back()) == 1);
}

TEST_CASE("a copy made during commits is consistent, and its view tells its revision") {
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path("state"));
  std::atomic<bool> over = false;
  std::atomic<bool> failed = false;
  std::thread writer([&] {
    Dice dice(7);
    for (uint64_t index = 2; !over; ++index) {
      Batch batch(*store);
      batch.Put(Key(dice.Below(300)), std::string(3000, static_cast<char>('a' + index % 26)), 0);
      batch.Finish();
      if (dice.OneIn(3)) batch.DeleteRange({.first = Key(dice.Below(300)), .end = Key(300)});
      if (batch.changed()) batch.Finish();
      if (!store->Commit(std::move(batch), {.index = index, .term = 1}, index).ok()) failed = true;
    }
  });
  Position last;
  for (int i = 0; i < 12; ++i) {
    const Position before = store->applied_state().applied;
    const std::string path = fmt::format("{}/copy-{}", directory.path(), i);
    const absl::StatusOr<View> told = store->Checkpoint(path);
    INFO(Describe(told.status()));
    REQUIRE(told.ok());
    CHECK(told->applied_state().applied.index >= before.index);
    CHECK(told->applied_state().applied.index >= last.index);
    last = told->applied_state().applied;
    const std::shared_ptr<Mvcc> copy = OpenMvcc(OpenDatabaseAt(path));
    CHECK(copy->applied_state() == told->applied_state());
    // What the store says of that revision, and what its copy does.
    const absl::StatusOr<View> then = store->At(told->applied_state().revision);
    REQUIRE(then.ok());
    CHECK(copy->Latest().Hash().value() == then->Hash().value());
    CHECK(copy->Latest().Count(KeyRange::Everything()).value() == told->applied_state().keys);
  }
  over = true;
  writer.join();
  CHECK_FALSE(failed);
}

TEST_CASE("a cancelled read ends, and its results until then are correct") {
  constexpr uint64_t kKeys = 9000;
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Mvcc> store = CreateMvcc(directory.path("state"));
  Batch first(*store);
  for (uint64_t i = 0; i < kKeys; ++i) first.Put(Key(i), "first", 0);
  first.Finish();
  const Revision then = first.revision();
  Commit(*store, std::move(first));
  // A read at `then` passes current records, old versions and deletions.
  for (const uint64_t step : {uint64_t{2}, uint64_t{3}}) {
    Batch later(*store);
    for (uint64_t i = 0; i < kKeys; i += step) later.Put(Key(i), "second", 0);
    for (uint64_t i = 0; i < kKeys; i += 5) later.DeleteRange({.first = Key(i), .end = Key(i + 1)});
    later.Finish();
    Commit(*store, std::move(later));
  }

  const auto nobody = [] { return false; };
  for (const Direction direction : {Direction::kAscending, Direction::kDescending}) {
    const View view = store->At(then)->WithCancel(nobody);
    KeyIterator iterator = view.NewIterator(KeyRange::Everything(), direction);
    uint64_t told = 0;
    for (; iterator.Next(); ++told) {
      REQUIRE(iterator.key() == Key(direction == Direction::kAscending ? told : kKeys - 1 - told));
      REQUIRE(iterator.record().value == "first");
    }
    CHECK(iterator.status().code() == absl::StatusCode::kCancelled);
    CHECK(told > 0);
    CHECK(told < kKeys);
  }

  const auto somebody = [] { return true; };
  CHECK(store->Latest().WithCancel(nobody).Hash().status().code() == absl::StatusCode::kCancelled);
  CHECK(store->At(then)->WithCancel(nobody).Count(KeyRange::Everything()).status().code() ==
        absl::StatusCode::kCancelled);
  CHECK(store->Latest().WithCancel(somebody).Hash().value() == store->Latest().Hash().value());
  CHECK(store->At(then)->WithCancel(somebody).Count(KeyRange::Everything()).value() == kKeys);
}

TEST_CASE("milestones are ordered by key, newest first") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  const std::string letters(
      "\0\x01\x02\xfe\xff"
      "a",
      6);
  const auto key = [&] {
    std::string out;
    for (uint64_t length = 1 + dice.Below(5); length > 0; --length) out += letters[dice.Below(6)];
    return out;
  };
  for (int i = 0; i < 20000; ++i) {
    const std::string a = key();
    const std::string b = key();
    const auto ra = static_cast<Revision>(dice.Below(1000));
    const auto rb = static_cast<Revision>(dice.Below(1000));
    const bool before = a < b || (a == b && ra > rb);
    REQUIRE((MilestoneKey(a, ra) < MilestoneKey(b, rb)) == before);
    const auto parsed = ParseMilestoneKey(MilestoneKey(a, ra));
    REQUIRE(parsed);
    REQUIRE(parsed->key == a);
    REQUIRE(parsed->revision == ra);
    const KeyRange range{.first = a, .end = b};
    if (!range.empty()) {
      const std::string c = key();
      const std::string row = MilestoneKey(c, ra);
      REQUIRE(range.Contains(c) == (row >= MilestoneLower(range) && row < MilestoneUpper(range)));
      REQUIRE((row < MilestonesEnd(a)) == (c <= a));
    }
  }
}

TEST_CASE("key counts are exact while buckets split and merge, and after restarts") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  constexpr uint64_t kSpace = 30000;
  test::TemporaryDirectory directory;
  std::shared_ptr<Mvcc> store = CreateMvcc(directory.path("db"));
  std::set<std::string> keys;
  std::set<std::string> before;
  Revision before_revision = 1;
  // Keys grow and shrink once in ten rounds.
  for (int round = 0; round < std::max(10, test::Rounds(40)); ++round) {
    Batch batch(*store);
    const bool grows = round % 10 < 7;
    for (int i = 0; i < 1500; ++i) {
      // Neighbours, so that runs fill up and empty.
      const uint64_t at = round % 2 == 0 ? dice.Below(kSpace)
                                         : (static_cast<uint64_t>(round) * 700 + dice.Below(3000));
      if (grows || dice.OneIn(4)) {
        batch.Put(Key(at), "v", 0);
        keys.insert(Key(at));
      } else {
        batch.DeleteRange({.first = Key(at), .end = Key(at + 3)});
        keys.erase(keys.lower_bound(Key(at)), keys.lower_bound(Key(at + 3)));
      }
      batch.Finish();
    }
    Commit(*store, std::move(batch));
    REQUIRE(store->applied_state().keys == static_cast<int64_t>(keys.size()));
    CheckCounts(*store, keys, dice, kSpace);
    CheckCounts(*store, before, dice, kSpace, before_revision);
    if (dice.OneIn(3)) {
      before = keys;
      before_revision = store->applied_state().revision;
    }
    if (dice.OneIn(5)) {
      REQUIRE(store->Flush().ok());
      store.reset();
      store = OpenMvcc(OpenDatabaseAt(directory.path("db")));
      CheckCounts(*store, keys, dice, kSpace);
    }
  }
}

TEST_CASE("key counts persisted before a crash are updated from the history") {
  test::TemporaryDirectory directory;
  const std::string path = directory.path("db");
  std::shared_ptr<Database> database = OpenDatabaseAt(path);
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  std::shared_ptr<Mvcc> store = OpenMvcc(database);
  std::set<std::string> keys;
  for (uint64_t i = 0; i < 5000; ++i) {
    Batch batch(*store);
    batch.Put(Key(i), "v", 0);
    keys.insert(Key(i));
    if (i % 3 == 0) {
      batch.Finish();
      batch.DeleteRange(KeyRange::FromRequest(Key(i / 2), {}));
      keys.erase(Key(i / 2));
    }
    batch.Finish();
    Commit(*store, std::move(batch));
  }
  // The database flushes by itself when its memtable is full. Then the counts are not persisted.
  REQUIRE(database->Flush().ok());
  store.reset();
  database.reset();
  store = OpenMvcc(OpenDatabaseAt(path));
  Dice dice(1);
  CheckCounts(*store, keys, dice, 5000);
}

TEST_CASE("key counts that do not match the keys are rebuilt") {
  test::TemporaryDirectory directory;
  const std::string path = directory.path("db");
  std::shared_ptr<Mvcc> store = CreateMvcc(path);
  std::set<std::string> keys;
  Batch batch(*store);
  for (uint64_t i = 0; i < 7000; ++i) {
    batch.Put(Key(i), "v", 0);
    keys.insert(Key(i));
  }
  batch.Finish();
  Commit(*store, std::move(batch));
  REQUIRE(store->Flush().ok());
  store.reset();
  for (const bool drop_all : {false, true}) {
    std::shared_ptr<Database> database = OpenDatabaseAt(path);
    WriteSet spoil;
    spoil.Put(BucketKey(Key(3)), std::string("\x05\0\0\0\0\0\0\0", 8));
    if (drop_all) spoil.Delete(MetadataKey("counts"));
    REQUIRE(database->Write(spoil, Sync::kNo).ok());
    store = OpenMvcc(std::move(database));
    Dice dice(1);
    CheckCounts(*store, keys, dice, 7000);
    REQUIRE(store->Flush().ok());
    store.reset();
  }
}

TEST_CASE("compaction deletes exactly the rows that cannot be read") {
  test::TemporaryDirectory directory;
  const std::string path = directory.path("db");
  std::shared_ptr<Database> database = OpenDatabaseAt(path);
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  std::shared_ptr<Mvcc> store = OpenMvcc(database);
  for (int round = 0; round < 50; ++round) {
    Batch batch(*store);
    for (uint64_t i = 0; i < 20; ++i) {
      batch.Put(Key(i), std::to_string(round), 0);
      batch.Finish();
    }
    batch.DeleteRange({.first = Key(5), .end = Key(10)});
    batch.Finish();
    Commit(*store, std::move(batch));
  }
  const Revision last = store->applied_state().revision;
  {
    Batch batch(*store);
    batch.SetCompacted(last);
    Commit(*store, std::move(batch));
  }
  for (;;) {
    const absl::StatusOr<bool> more = store->CompactStep(7);
    REQUIRE(more.ok());
    if (!*more) break;
  }
  CHECK(store->compaction_finished() == last);
  const auto rows = [&](std::string lower, std::string upper) {
    int count = 0;
    const std::shared_ptr<const DatabaseView> view = database->View();
    const std::unique_ptr<Cursor> cursor = view->NewCursor(lower, upper);
    for (cursor->Seek(lower); cursor->Valid(); cursor->Next()) ++count;
    return count;
  };
  const KeyRange all = KeyRange::Everything();
  CHECK(rows(CurrentLower(all), CurrentUpper(all)) == 15);
  // The five tombstones of the last revision, for watches from it.
  CHECK(rows(MilestoneLower(all), MilestoneUpper(all)) == 5);
  CHECK(rows(HistoryLower(0), HistoryUpper(last)) == 5);
}

TEST_CASE("reading an old version takes few steps, even after many changes and deletions") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  test::TemporaryDirectory directory;
  std::shared_ptr<Database> database = OpenDatabaseAt(directory.path("db"));
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  std::shared_ptr<Mvcc> store = OpenMvcc(database);
  // The value at each revision; empty: the key was not there.
  std::vector<std::string> values(2);
  const std::string key = "hot";
  while (values.size() < 20000) {
    Batch batch(*store);
    for (int i = 0; i < 100; ++i) {
      const uint64_t choice = dice.Below(300);
      if (choice == 0 && !values.back().empty()) {
        batch.DeleteRange(KeyRange::FromRequest(key, {}));
        values.emplace_back();
      } else if (choice < 10) {
        batch.Put("other", "x", 0);
        values.push_back(values.back());
      } else {
        values.push_back(std::to_string(values.size()));
        batch.Put(key, values.back(), 0);
      }
      batch.Finish();
    }
    Commit(*store, std::move(batch));
  }
  REQUIRE(store->applied_state().revision == static_cast<Revision>(values.size()) - 1);
  const CountingView data(database->View());
  const View latest = store->Latest();
  const KeyRecordPtr current = *latest.Get(key);
  std::optional<ChangeId> change;
  if (current != nullptr) change = {.revision = current->mod, .sub = current->sub};
  for (int i = 0; i < 2000; ++i) {
    const size_t at = 1 + dice.Below(values.size() - 1);
    INFO("at revision " << at);
    if (current != nullptr && current->mod <= static_cast<Revision>(at)) continue;
    data.reads = data.searches = 0;
    HistoryReader past(data, static_cast<Revision>(at));
    const absl::StatusOr<std::optional<RecordView>> found = past.Read(key, change);
    REQUIRE(found.ok());
    REQUIRE(found->value_or(RecordView()).value == values[at]);
    REQUIRE(data.searches <= 1);
    REQUIRE(data.reads <= 2 * kMilestoneVersions);
    // A walk finds the same, both ways.
    for (const Direction direction : {Direction::kAscending, Direction::kDescending}) {
      KeyIterator iterator = latest.AtRevision(static_cast<Revision>(at))
                                 .NewIterator({.first = key, .end = "hou"}, direction);
      REQUIRE(iterator.Next() == !values[at].empty());
      if (!values[at].empty()) REQUIRE(iterator.record().value == values[at]);
    }
  }
}

TEST_CASE("a database of a newer format is refused") {
  test::TemporaryDirectory directory;
  std::shared_ptr<Database> database = OpenDatabaseAt(directory.path("db"));
  CHECK(Mvcc::Open(database, {}).status().code() == absl::StatusCode::kDataLoss);
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  WriteSet newer;
  newer.Put(MetadataKey("format"),
            EncodeRecord({.kind = "kvd state", .format = 3, .minimum_reader = 3}));
  REQUIRE(database->Write(newer, Sync::kNo).ok());
  const absl::Status refused = Mvcc::Open(database, {}).status();
  CHECK(refused.code() == absl::StatusCode::kFailedPrecondition);
  CHECK(Message(refused).find("format 3") != std::string_view::npos);
}

std::shared_ptr<KeyRecord> RecordAt(Revision mod, size_t value_bytes = 0) {
  return std::make_shared<KeyRecord>(
      KeyRecord{.create = mod, .mod = mod, .version = 2, .value = std::string(value_bytes, 'v')});
}

TEST_CASE("the cache returns the latest record of a key or nothing") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  const auto record_of = [](Revision mod) {
    const auto value_bytes = static_cast<size_t>(mod % 50 == 0 ? mod % 2000 : mod % 100);
    return RecordAt(mod, value_bytes);
  };
  for (const size_t bytes : {size_t{16} * 2000, size_t{16} * 20000, size_t{1} << 24}) {
    RecordCache cache(bytes);
    std::vector<Revision> last(3000);  // By key; 0: never set.
    std::vector<bool> existed(last.size());
    size_t found = 0;
    for (Revision revision = 1; revision <= 60000; ++revision) {
      const uint64_t key = dice.Below(last.size());
      if (dice.OneIn(2)) {
        const bool deletes = dice.OneIn(5);
        cache.Set(Key(key), deletes ? nullptr : record_of(revision), revision);
        last[key] = revision;
        if (!deletes) existed[key] = true;
      }
      const uint64_t asked = dice.Below(last.size());
      const std::string name = Key(asked);
      if (dice.OneIn(10)) cache.Prefetch(std::vector<std::string_view>{name, "nobody"});
      const auto held = cache.Find(name);
      if (!held) continue;
      ++found;
      REQUIRE(held->since == last[asked]);
      if (held->record == nullptr) continue;
      REQUIRE(held->record->mod == last[asked]);
      REQUIRE(held->record->value == record_of(last[asked])->value);
    }
    CHECK(found > 100);
    CHECK(cache.bytes() <= bytes);
    // A large cache evicts nothing. No cache keeps the deletion of a key that it does not have.
    if (bytes == size_t{1} << 24) {
      for (size_t key = 0; key < last.size(); ++key) {
        REQUIRE(cache.Find(Key(key)).has_value() == existed[key]);
      }
    }
  }
}

TEST_CASE("writes fill half of the cache, and reads fill all of it") {
  constexpr size_t kBytes = size_t{1} << 20;
  const KeyRecordPtr record = RecordAt(1, 100);
  RecordCache cache(kBytes);
  for (uint64_t key = 0; key < 10'000; ++key) {
    cache.Offer(Key(key), nullptr, 1, RecordCache::Origin::kWriter);
    cache.Set(Key(key), record, 1);
  }
  CHECK(cache.bytes() <= kBytes / 2);
  CHECK(cache.Find(Key(9999)));
  for (uint64_t key = 0; key < 10'000; ++key) cache.Offer(Key(key), record, 1);
  CHECK(cache.bytes() <= kBytes);
  // A write evicts only as much as it adds.
  cache.Set("new", record, 2);
  CHECK(cache.Find("new"));
  CHECK(cache.bytes() > kBytes / 100 * 99);
}

TEST_CASE("updates may fill borrowed memory, and the cache gives it back at once") {
  constexpr size_t kBytes = size_t{1} << 20;
  RecordCache cache(kBytes);
  cache.SetLimit(kBytes, /*borrowed=*/2 * kBytes);
  for (uint64_t key = 0; key < 30'000; ++key) cache.Set(Key(key), RecordAt(1, 100), 1);
  CHECK(cache.bytes() > 2 * kBytes);
  CHECK(cache.bytes() <= 2 * kBytes + kBytes / 2);
  cache.SetLimit(kBytes);
  CHECK(cache.bytes() <= kBytes);
}

TEST_CASE("a record that shrinks frees its memory in the cache") {
  RecordCache cache(size_t{1} << 20);
  cache.Set("k", RecordAt(1, 1000), 1);
  for (Revision revision = 2; revision <= 1000; ++revision) {
    const auto bytes = static_cast<size_t>(1001 - revision);
    cache.Set("k", RecordAt(revision, bytes), revision);
    REQUIRE(cache.Find("k").value().record->value.size() == bytes);
  }
  CHECK(cache.bytes() < 200);
}

TEST_CASE("a keyed hash depends on its secret") {
  // The test vector in appendix A of the SipHash paper.
  const std::string_view message("\0\1\2\3\4\5\6\7\10\11\12\13\14\15\16", 15);
  CHECK(KeyedHash(0x0706050403020100, 0x0f0e0d0c0b0a0908)(message) == 0xa129ca6149be45e5);
  CHECK(KeyedHash(1, 2)("a") != KeyedHash(1, 3)("a"));
  CHECK(KeyedHash(1, 2)("a") != KeyedHash(2, 2)("a"));
}

TEST_CASE("keys that are read often stay in the cache while others pass through it") {
  RecordCache cache(size_t{1} << 20);
  for (uint64_t hot = 0; hot < 100; ++hot) cache.Offer(Key(hot), RecordAt(1), 1);
  int misses = 0;
  for (uint64_t key = 100; key < 100'000; ++key) {
    cache.Offer(Key(key), RecordAt(1, 100), 1);
    if (cache.Find(Key(key % 100))) continue;
    ++misses;
    cache.Offer(Key(key % 100), RecordAt(1), 1);
  }
  // The cache turns over 20 times. Without regard to use, each turn would evict all 100 keys.
  CHECK(misses < 200);
}

TEST_CASE("a record from an old view never replaces a newer one in the cache") {
  RecordCache cache(size_t{1} << 20);
  cache.Offer("k", RecordAt(3), 5);
  REQUIRE(cache.Find("k"));
  CHECK(cache.Find("k")->since == 3);
  cache.Set("k", nullptr, 6);
  CHECK(cache.Find("k")->record == nullptr);
  CHECK(cache.Find("k")->since == 6);
  // A cache without room: the record is not kept, and an outdated one must not take its place.
  RecordCache tiny(0);
  tiny.Set("k", RecordAt(6), 6);
  CHECK_FALSE(tiny.Find("k"));
  RecordCache small(size_t{16} * 600);
  small.Set("k", RecordAt(6), 6);
  for (int i = 0; i < 1000; ++i) small.Set("other" + std::to_string(i), RecordAt(7), 7);
  REQUIRE_FALSE(small.Find("k"));
  small.Offer("k", RecordAt(3), 5);
  CHECK_FALSE(small.Find("k"));
  CHECK(small.bytes() <= size_t{16} * 600);
}

TEST_CASE("a large value enters the cache when it is read, or replaces its key's entry") {
  const auto large = [](Revision mod) {
    auto made = RecordAt(mod, kOutOfLineBytesMin);
    made->out_of_line.bytes = kOutOfLineBytesMin;
    return made;
  };
  RecordCache cache(size_t{1} << 20);
  cache.Set("k", large(2), 2);
  cache.Offer("k", nullptr, 1);
  CHECK_FALSE(cache.Find("k"));
  cache.Offer("k", large(2), 2);
  cache.Set("k", large(3), 3);
  REQUIRE(cache.Find("k"));
  CHECK(cache.Find("k")->record->mod == 3);
}

TEST_CASE("a new key replaces its cached absence") {
  const auto created = RecordAt(2);
  created->version = 1;
  RecordCache cache(size_t{1} << 20);
  cache.Offer("asked", nullptr, 1);
  cache.Set("asked", created, 2);
  CHECK(cache.Find("asked").value().record != nullptr);
}

TEST_CASE("new keys are cached, but fill only an eighth and evict no key that is in use") {
  constexpr size_t kBytes = size_t{8} << 20;
  const auto created = RecordAt(2, 100);
  created->version = 1;
  RecordCache cache(kBytes);
  cache.Offer("in use", RecordAt(1), 1);
  for (uint64_t key = 0; key < 50'000; ++key) {
    cache.Set(Key(key), created, 2);
    REQUIRE(cache.Find("in use"));
    if (key % 100 == 0) REQUIRE(cache.Find(Key(key)));
  }
  CHECK(cache.bytes() <= kBytes / 8);
}

TEST_CASE("a record that is too large for the cache evicts only its own key") {
  constexpr size_t kBytes = size_t{16} * 20000;
  RecordCache cache(kBytes);
  for (uint64_t key = 0; key < 300; ++key) cache.Set(Key(key), RecordAt(1, 10), 1);
  const size_t before = cache.bytes();
  cache.Set(Key(7), RecordAt(2, kBytes), 2);
  CHECK_FALSE(cache.Find(Key(7)));
  for (uint64_t key = 0; key < 300; ++key) CHECK(cache.Find(Key(key)).has_value() == (key != 7));
  CHECK(cache.bytes() < before);
  cache.Set(Key(7), RecordAt(3, 10), 3);
  REQUIRE(cache.Find(Key(7)));
  CHECK(cache.Find(Key(7))->since == 3);
  CHECK(cache.bytes() == before);
}

}  // namespace kv
