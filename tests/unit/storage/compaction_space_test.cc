#include <fmt/format.h>
#include <rocksdb/system_clock.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "storage/db/open_database.h"
#include "tests/support/fault_disk.h"

namespace kv::test {
namespace {

constexpr uint64_t kMebibyte = uint64_t{1} << 20;

// Runs once, at this thread's next read of an SST file.
thread_local std::function<void()> before_next_read;

struct WatchedFile final : rocksdb::FSRandomAccessFileOwnerWrapper {
  using FSRandomAccessFileOwnerWrapper::FSRandomAccessFileOwnerWrapper;
  rocksdb::IOStatus Read(uint64_t offset, size_t bytes, const rocksdb::IOOptions& options,
                         rocksdb::Slice* result, char* scratch,
                         rocksdb::IODebugContext* debug) const override {
    if (const auto action = std::exchange(before_next_read, nullptr)) action();
    return target()->Read(offset, bytes, options, result, scratch, debug);
  }
};

// Reports `capacity`, less the size of the files, as the free space.
struct SmallFileSystem final : rocksdb::FileSystemWrapper {
  using FileSystemWrapper::FileSystemWrapper;
  const char* Name() const override { return "SmallFileSystem"; }

  uint64_t Used() {
    std::vector<rocksdb::FileAttributes> files;
    GetChildrenFileAttributes("/db", {}, &files, nullptr).PermitUncheckedError();
    uint64_t used = 0;
    for (const auto& file : files) used += file.size_bytes;
    return used;
  }
  rocksdb::IOStatus GetFreeSpace(const std::string&, const rocksdb::IOOptions&, uint64_t* free,
                                 rocksdb::IODebugContext*) override {
    *free = capacity - Used();
    return rocksdb::IOStatus::OK();
  }
  rocksdb::IOStatus NewRandomAccessFile(const std::string& path,
                                        const rocksdb::FileOptions& options,
                                        std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                                        rocksdb::IODebugContext* debug) override {
    rocksdb::IOStatus status = target()->NewRandomAccessFile(path, options, file, debug);
    if (status.ok()) *file = std::make_unique<WatchedFile>(std::move(*file));
    return status;
  }

  std::atomic<uint64_t> capacity = 1024 * kMebibyte;
};

// Calls `on_sleep` instead of sleeping.
struct SleeplessClock final : rocksdb::SystemClockWrapper {
  using SystemClockWrapper::SystemClockWrapper;
  const char* Name() const override { return "SleeplessClock"; }
  void SleepForMicroseconds(int) override { on_sleep(); }

  std::function<void()> on_sleep = [] {};
};

struct EnvWithClock final : EnvWithFiles {
  EnvWithClock(rocksdb::Env* disk, const std::shared_ptr<rocksdb::FileSystem>& files,
               std::shared_ptr<rocksdb::SystemClock> clock)
      : EnvWithFiles(disk, files) {
    system_clock_ = std::move(clock);
  }
};

// A state database whose two files of 4 MiB have the same keys.
struct CompactableStore {
  CompactableStore() {
    DatabaseOptions options;
    options.write_ahead_log = false;
    database = OpenRocksDatabase(&env, "/db", options).value();
    for (int file = 0; file < 2; ++file) {
      WriteRows("k");
      REQUIRE(database->Flush().ok());
    }
  }

  // Writes 4 MiB that cannot be compressed, in one batch.
  void WriteRows(std::string_view prefix) const {
    Dice dice(1);
    WriteSet writes;
    for (int row = 0; row < 4096; ++row) {
      std::string value(1000, 0);
      for (char& byte : value) byte = static_cast<char>(dice.Next());
      writes.Put(fmt::format("{}{}", prefix, row), value);
    }
    REQUIRE(database->Write(writes, Sync::kNo).ok());
  }
  // Merges the files, and leaves 2 MiB free.
  void Compact() const {
    while (database->SizeOnDisk() > 6 * kMebibyte) {
      REQUIRE(database->Reclaim().ok());
      std::this_thread::yield();
    }
    while (!database->Reclaim().value()) std::this_thread::yield();  // Awaits its cleanup.
    AwaitFlushesAndDeletions();
    files->capacity = files->Used() + 2 * kMebibyte;
  }
  void CompactDuringGet() const {
    before_next_read = [this] { std::thread([this] { Compact(); }).join(); };
    REQUIRE(database->Get("k1").ok());
    REQUIRE(files->Used() > 11 * kMebibyte);
  }

  FaultDisk disk{DiskImage(), FaultDisk::Trace::kNone};
  std::shared_ptr<SmallFileSystem> files =
      std::make_shared<SmallFileSystem>(disk.env()->GetFileSystem());
  std::shared_ptr<SleeplessClock> clock =
      std::make_shared<SleeplessClock>(disk.env()->GetSystemClock());
  EnvWithClock env{disk.env(), files, clock};
  std::unique_ptr<Database> database;
};

TEST_CASE("compaction space: input files that a Get has used are deleted without a flush") {
  const CompactableStore store;
  store.CompactDuringGet();
  SECTION("when the store is idle") {
    REQUIRE(store.database->RetryCompactions().ok());
    CHECK(store.files->Used() < 5 * kMebibyte);
  }
  SECTION("when a write needs their space") {
    store.WriteRows("l");
    CHECK(store.database->HasRoomToFlush());
  }
}

TEST_CASE("compaction space: a large write waits for the readers of the input files") {
  const CompactableStore store;
  auto cursor = store.database->View()->Scan("k", "l");
  store.Compact();
  int sleeps = 0;
  store.clock->on_sleep = [&] { ++sleeps; };
  SECTION("until they have finished") {
    store.clock->on_sleep = [&] {
      if (++sleeps == 3) cursor.reset();
      AwaitFlushesAndDeletions();
    };
    store.WriteRows("l");
    CHECK(store.database->HasRoomToFlush());
    CHECK(sleeps == 3);  // The disk is still low, but there is nothing left to wait for.
  }
  SECTION("but not forever") {
    store.WriteRows("l");
    CHECK(sleeps == 1000);
    store.WriteRows("m");
    CHECK(sleeps == 1000);  // The same files don't stall every later write too.

    store.files->capacity += 30 * kMebibyte;
    store.WriteRows("n");
    store.files->capacity -= 30 * kMebibyte;
    store.WriteRows("o");
    CHECK(sleeps == 2000);  // This is a new shortage.
  }
  SECTION("unless there is room anyway") {
    store.files->capacity += 20 * kMebibyte;
    store.WriteRows("l");
    CHECK(sleeps == 0);
  }
}

}  // namespace
}  // namespace kv::test
