// What the parts of a RocksDB Database share: the open database itself, the checks of its files,
// and the handling of its errors. Only storage/db uses it.
#pragma once

#include <rocksdb/db.h>
#include <rocksdb/env.h>

#include <atomic>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/functional/function_ref.h"
#include "base/mutex.h"
#include "storage/db/compaction_space.h"
#include "storage/db/database.h"
#include "storage/db/empty_ranges.h"
#include "storage/db/file_ledger.h"
#include "storage/db/rocks_options.h"
#include "storage/disk/checked_file.h"
#include "storage/disk/disk_space.h"

namespace kv {

// An Env that uses the file system `files` and the clock of `disk`.
struct EnvWithFiles : rocksdb::EnvWrapper {
  EnvWithFiles(rocksdb::Env* disk, const std::shared_ptr<rocksdb::FileSystem>& files)
      : EnvWrapper(rocksdb::NewCompositeEnv(files)) {
    file_system_ = files;
    system_clock_ = disk->GetSystemClock();
  }
};

// An open database. Views and cursors keep it alive.
struct OpenDatabase {
  const std::string path;
  const DatabaseOptions configured;
  const std::shared_ptr<FileLedger> ledger;
  const std::shared_ptr<CompactionSpace> compaction_space;
  EnvWithFiles env;
  std::atomic<bool> compaction_failed = false;  // A compaction has found corruption.
  std::atomic<bool> compaction_lacked_space = false;
  // True once the Database is destroyed. From then on the files may be gone, even if views remain.
  std::atomic<bool> closed = false;
  Mutex mutex;
  bool running ABSL_GUARDED_BY(mutex) = false;  // True from a successful open until Close.
  // The threads that StopCompactions has started, by column family index.
  std::map<size_t, std::future<void>> stops ABSL_GUARDED_BY(mutex);
  std::unique_ptr<rocksdb::DB> db;
  std::vector<rocksdb::ColumnFamilyHandle*> families;  // The second family, if any, is the history.
  std::shared_ptr<rocksdb::Cache> cache;
  EmptyRanges empty_ranges;
  std::atomic<uint64_t> seeks = 0;  // Cursor seeks in the default family, for CompactForReads.
  // How many of the cursors' steps there had to seek, because a key had too many old versions.
  std::atomic<uint64_t> reseeks = 0;
  uint64_t unchecked_bytes = 0;  // Written since AwaitRoomToFlush last measured the free space.
  bool gave_up_on_room = false;  // AwaitRoomToFlush has timed out during the current shortage.

  static inline std::atomic<int> count = 0;  // The number of open databases in this process.

  OpenDatabase(rocksdb::Env* disk, std::string directory, DatabaseOptions options)
      : path(std::move(directory)),
        configured(std::move(options)),
        ledger(std::make_shared<FileLedger>(disk, path)),
        compaction_space(
            std::make_shared<CompactionSpace>(ledger, [this] { return BytesForCompactions(); })),
        env(disk, compaction_space) {
    ++count;
  }
  ~OpenDatabase() {
    --count;
    for (rocksdb::ColumnFamilyHandle* family : families) db->DestroyColumnFamilyHandle(family);
  }
  OpenDatabase(const OpenDatabase&) = delete;
  OpenDatabase& operator=(const OpenDatabase&) = delete;

  // Returns the column family of `key`. For a cursor, pass its lower bound: its range never spans
  // two families.
  rocksdb::ColumnFamilyHandle* FamilyOf(std::string_view key) const {
    return key.starts_with(kHistoryTable) ? families.back() : families.front();
  }

  // Whether `empty_ranges` tracks `key`. The Raft log and the history are not tracked, because
  // their readers never have to step over tombstones.
  bool HasEmptyRanges(std::string_view key) const {
    return !configured.write_ahead_log && !key.starts_with(kHistoryTable);
  }

  uint64_t FreeBytes() { return FreeDiskBytes(&env, path); }
  uint64_t UnflushedBytes() const;
  uint64_t BytesForCompactions();
  // Whether there are SST files that are still being written or are about to be deleted.
  bool HasTemporaryTables();
  // A compaction leaves room only for the writes that it has seen, and a later one may need its
  // space. It gives that back when it aborts, or when readers release its input files. The writer
  // of the state calls this after each write to wait for that, since the next may start a flush.
  void AwaitRoomToFlush(uint64_t written_bytes);

  // Disables auto compactions, because RocksDB would otherwise retry a failed one every second and
  // stall writes. This runs on another thread to avoid a deadlock: SetOptions waits for the writer,
  // which may be waiting for the calling thread.
  void StopCompactions(size_t family);
  absl::Status ResumeCompactions();
  void Close();

  std::vector<LiveFile> LiveFiles() const;

  // Reports and returns `result`, the outcome of checking `file`. Returns OK instead if the file is
  // no longer live, because RocksDB may have deleted it during the check.
  absl::Status ReportIfLive(const LiveFile& file, const absl::Status& result) const;
  // Verifies the live files' checksums. Skips the SST and blob files that `wanted` rejects.
  absl::Status CheckFiles(absl::FunctionRef<bool(const std::string& name)> wanted,
                          ReadFrom from = ReadFrom::kPageCache);
  void CheckSourceFiles(const absl::Status& error);
  absl::Status Report(const absl::Status& error) const;

  absl::Status ConvertStatus(const rocksdb::Status& status, std::string_view action) const;
  absl::StatusOr<std::optional<std::string>> Get(const rocksdb::ReadOptions& options,
                                                 std::string_view key) const;
};

// Opens the database at `open.path` with its column families.
rocksdb::Status OpenFamilies(OpenDatabase& open);

}  // namespace kv
