// An ordered map of bytes on disk: the part of RocksDB's API that kvd uses.
//
// There are two implementations: RocksDB with fixed options (OpenRocksDatabase), and the
// simulation's map in memory, which loses unsynced and unflushed data at a simulated power loss.
// Keys are ordered bytewise. Thread-safe for one writer and any number of readers. A View is a
// consistent read of the whole map at the moment of its creation, and keeps that data alive.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <ranges>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace rocksdb {
class DB;
class Env;
struct ReadOptions;
}  // namespace rocksdb

namespace kv {

// Keys of at least this size are "long". They are expensive to read, so a request for other keys
// must not have to read them.
inline constexpr size_t kLongKeyBytes = 4096;

// A batch of changes that are applied atomically, like rocksdb::WriteBatch. The last change to a
// key wins. All bytes share one buffer, so adding a row rarely allocates.
class WriteSet {
  enum class Kind : uint8_t { kPut, kDelete, kDeleteRange };
  struct Row {
    Kind kind = Kind::kPut;
    size_t offset = 0;  // Where the key begins in bytes_.
    size_t key_bytes = 0;
    size_t rest_bytes = 0;  // Size of the value, or of the upper bound.
  };

 public:
  struct Change {
    std::string_view key;
    std::optional<std::string_view> value;  // Not set if the change is a deletion.
    std::string_view upper = {};  // If not empty, the change deletes the range [key, upper).
  };
  void Put(std::string_view key, std::string_view value) { Add(Kind::kPut, key, value); }
  // The value is `head` followed by `rest`.
  void Put(std::string_view key, std::string_view head, std::string_view rest) {
    Add(Kind::kPut, key, head);
    rows_.back().rest_bytes += rest.size();
    bytes_.append(rest);
  }
  void Delete(std::string_view key) { Add(Kind::kDelete, key, {}); }
  // Deletes [lower, upper). The write is cheap, but cursors are slow in the range until the next
  // compaction. So use it only for ranges that no cursor will cross, such as a dropped prefix of
  // the log, and never in the state database.
  void DeleteRange(std::string_view lower, std::string_view upper) {
    Add(Kind::kDeleteRange, lower, upper);
  }
  // Reserves memory for keys and values, so that large ones are copied only once.
  void Reserve(size_t bytes) { bytes_.reserve(bytes); }
  // Returns a range of Change, which is valid until the set changes.
  auto changes() const {
    return rows_ | std::views::transform([this](const Row& row) { return ChangeOf(row); });
  }
  void Clear() {  // Keeps its memory for the next use.
    rows_.clear();
    bytes_.clear();
  }
  size_t size() const { return rows_.size(); }
  size_t bytes() const { return bytes_.size(); }  // Size of keys and values.
  bool empty() const { return rows_.empty(); }

 private:
  Change ChangeOf(const Row& row) const {
    const char* const key = bytes_.data() + row.offset;
    Change change{.key = {key, row.key_bytes}, .value = std::nullopt};
    const std::string_view rest(key + row.key_bytes, row.rest_bytes);
    if (row.kind == Kind::kPut) change.value = rest;
    if (row.kind == Kind::kDeleteRange) change.upper = rest;
    return change;
  }
  void Add(Kind kind, std::string_view key, std::string_view rest) {
    if (rows_.empty()) {  // Reserve enough for a typical set, to avoid reallocations.
      rows_.reserve(8);
      if (bytes_.capacity() < 512) bytes_.reserve(512);
    }
    rows_.push_back({.kind = kind,
                     .offset = bytes_.size(),
                     .key_bytes = key.size(),
                     .rest_bytes = rest.size()});
    bytes_.append(key).append(rest);
  }

  std::vector<Row> rows_;
  std::string bytes_;  // Key and value of every row, in order.
};

// Iterates over the keys of a View, forwards or backwards. After an error Valid() is false, and
// status() returns the error.
class Cursor {
 public:
  virtual ~Cursor() = default;
  virtual void Seek(std::string_view key) = 0;         // Moves to the first key >= `key`.
  virtual void SeekForPrev(std::string_view key) = 0;  // Moves to the last key <= `key`.
  virtual void Next() = 0;
  virtual void Prev() = 0;
  virtual bool Valid() const = 0;
  virtual std::string_view key() const = 0;    // The key is valid until the cursor moves.
  virtual std::string_view value() const = 0;  // The value is valid until the cursor moves.
  virtual absl::Status status() const = 0;
};

// A consistent, read-only snapshot of a Database.
class DatabaseView {
 public:
  virtual ~DatabaseView() = default;
  virtual absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const = 0;
  // Gets several rows of one table, and calls `visit` for each in the order of `keys`. Stops at the
  // first error.
  using VisitRow = absl::FunctionRef<absl::Status(std::optional<std::string_view> value)>;
  virtual absl::Status GetMany(std::span<const std::string> keys, VisitRow visit) const {
    for (const std::string& key : keys) {
      const absl::StatusOr<std::optional<std::string>> value = Get(key);
      if (!value.ok()) return value.status();
      if (absl::Status status = visit(*value); !status.ok()) return status;
    }
    return absl::OkStatus();
  }
  // Like Get, but never waits for the disk: fails with Unavailable if it would have to.
  virtual absl::StatusOr<std::optional<std::string>> GetFromMemory(std::string_view key) const {
    return Get(key);
  }
  // Iterates over [lower, upper). An empty `upper` means no bound. The cursor may outlive the view.
  virtual std::unique_ptr<Cursor> NewCursor(std::string_view lower,
                                            std::string_view upper) const = 0;
  // Like NewCursor, but positions the cursor at the first row.
  virtual std::unique_ptr<Cursor> Scan(std::string_view lower, std::string_view upper) const {
    std::unique_ptr<Cursor> rows = NewCursor(lower, upper);
    rows->Seek(lower);
    return rows;
  }
  // WithRocks passes the underlying rocksdb::DB to a callback. KeySearch uses it to read the SST
  // files one by one when one of them is corrupt.
  using ReadRocks = std::function<absl::Status(rocksdb::DB&, const rocksdb::ReadOptions&)>;
  virtual absl::Status WithRocks(const ReadRocks&) const {
    return absl::UnimplementedError("this view has no files");
  }
  // Calls DatabaseOptions::on_corruption. Use it for a row whose content is invalid even though its
  // file passed the checksums.
  virtual void ReportCorruption(const absl::Status& /*error*/) const {}
};

// Whether `name` is an SST or blob file. These files are immutable.
inline bool IsDataFile(std::string_view name) {
  return name.ends_with(".sst") || name.ends_with(".blob");
}

// The memory that a database uses, in bytes.
struct DatabaseMemory {
  uint64_t write_buffers = 0;  // Memtables; 0 after a flush.
  uint64_t caches = 0;
};

// How much of its configured size a cache may use.
enum class CacheSize { kFull, kQuarter };
constexpr size_t CacheBytes(size_t configured, CacheSize size) {
  return size == CacheSize::kFull ? configured : configured / 4;
}

enum class Sync { kNo, kYes };

// One verification pass over the files that a database had when the pass began. It reads each file
// from disk and compares it with the checksum recorded when it was written, skipping files that
// have since been deleted. It pins neither the files nor the database between steps, so a pass can
// be spread over a day. Not thread-safe.
class ScrubPass {
 public:
  virtual ~ScrubPass() = default;
  virtual uint64_t bytes_left() const = 0;  // Returns 0 after the pass, or if the database closed.
  // Verifies the next chunk, usually 1 MiB, and blocks on the disk. A DataLoss error names the
  // corrupt file. After any error, the next step continues with the next file.
  virtual absl::Status Step() = 0;
};

struct PurgeStep {
  bool done = false;
  std::string awaited = {};  // What the pass is waiting for, if anything. The caller should pause.
  uint64_t bytes_left = 0;   // The size of the files that the current phase must still rewrite.
};

// Rewrites a database's files until none contains a value that was deleted or overwritten before
// the pass began; key names may remain. Reads and writes continue meanwhile, and the pass may be
// abandoned at any time. The database must be open during each step. Not thread-safe.
class PurgePass {
 public:
  virtual ~PurgePass() = default;
  // Blocks on the disk for a flush, or to rewrite a few files. Fails with ResourceExhausted if the
  // step would use up `spare_bytes` (DiskSpace::spare).
  virtual absl::StatusOr<PurgeStep> Step(uint64_t /*spare_bytes*/) {
    return PurgeStep{.done = true};  // A database in memory has no files.
  }
};

class Database {
 public:
  virtual ~Database() = default;

  // Returns the latest value, if any. It is meant for the writer, and does not cache data blocks.
  virtual absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const = 0;
  // Loads the row into the caches and returns its latest value. Returns nullopt after an error,
  // which it doesn't report to on_corruption, or if the database has no caches.
  virtual std::optional<std::string> Prefetch(std::string_view /*key*/) const { return {}; }
  // Returns the value that would remain after a power loss now. The database must have no
  // write-ahead log.
  virtual absl::StatusOr<std::optional<std::string>> GetPersisted(std::string_view key) const = 0;
  virtual std::shared_ptr<const DatabaseView> View() const = 0;

  // Applies all changes atomically. With a write-ahead log and Sync::kYes, they are durable on
  // return. After an error the outcome is unknown, so the caller must terminate the process.
  virtual absl::Status Write(const WriteSet& writes, Sync sync) = 0;
  // Makes all earlier writes durable. Thread-safe.
  virtual absl::Status Flush() = 0;
  // The free space on the database's disk, or nullopt if it has no disk. Thread-safe.
  virtual std::optional<uint64_t> FreeBytes() const { return std::nullopt; }
  // About how much disk space a flush would need now. 0 with a write-ahead log, because a flush
  // then frees that log. Never waits for the disk. Thread-safe.
  virtual uint64_t UnflushedBytes() const { return 0; }
  // Whether a flush would succeed after writing `more_bytes`. A failed flush ends the process, so
  // work that can wait must check this before it writes or flushes. Thread-safe.
  bool HasRoomToFlush(uint64_t more_bytes = 0) const {
    return FreeBytes().value_or(UINT64_MAX) >= UnflushedBytes() + more_bytes;
  }
  // Starts a flush that frees the write buffers, unless one is running. Thread-safe.
  virtual absl::Status ReleaseBuffers() = 0;
  // Copies the durable state to the new directory `path` (which must not exist) and syncs it. Uses
  // hard links where possible and does not block writes. Returns a view of the copy. The database
  // must have no write-ahead log.
  virtual absl::StatusOr<std::shared_ptr<const DatabaseView>> Checkpoint(
      const std::string& path) = 0;
  // Checks whether corruption in a checkpoint also affects this database. Pass the error from
  // reading the checkpoint. If it is DataLoss, this verifies the database's own files and calls
  // on_corruption if one is corrupt. Blocks on the disk. Thread-safe.
  virtual void CheckSourceFiles(const absl::Status& /*error*/) const {}
  // Frees the disk space of deleted rows by flushing and then starting a background compaction.
  // Each call pushes the data one level further down, and may block while one file per column
  // family is compacted. Does nothing and returns false if a compaction is already running or there
  // is no room to flush. The database must have no write-ahead log.
  virtual absl::StatusOr<bool> Reclaim() = 0;
  // A compaction that runs out of space is abandoned, and compactions pause. Call this about once a
  // second to retry them, with a backoff, and always from one thread at a time.
  virtual absl::Status RetryCompactions() { return absl::OkStatus(); }
  // Begins a PurgePass. The pass can't finish while a view from before the last write exists. Run
  // only one pass at a time.
  virtual std::unique_ptr<PurgePass> Purge() { return std::make_unique<PurgePass>(); }
  virtual absl::StatusOr<std::unique_ptr<ScrubPass>> Scrub() const = 0;  // Thread-safe.
  // Returns DataLoss if a file that the next start needs is missing, replaced or too short. Reads
  // no rows, so it is quick. Thread-safe.
  virtual absl::Status CheckFilesExist() const = 0;
  // Rereads the files from disk to see whether an earlier corruption error persists. `finding` is
  // that error's message. To save time, a database without a write-ahead log reads only its
  // metadata files and the SST and blob files that the message names. If the files are intact,
  // resumes any compactions that the corruption had stopped. Thread-safe.
  virtual absl::Status Recheck(std::string_view /*finding*/) const { return CheckFilesExist(); }
  virtual uint64_t SizeOnDisk() const = 0;  // Size of the live files, in bytes.
  // RocksDB's estimate of the pending compaction bytes.
  virtual uint64_t CompactionDebt() const { return 0; }
  virtual DatabaseMemory Memory() const = 0;
  // Limits the block cache to its current contents plus room to grow until the next call, and
  // evicts any excess at once. Returns how much of its size that leaves to others. Call it about
  // once a second. Thread-safe.
  virtual size_t SetCacheSize(CacheSize) { return 0; }
  // Starts a background flush or compaction once cursor seeks have cost more than it would. Ignores
  // seeks in the history. Call it about once a second. May block while one file is compacted.
  virtual absl::Status CompactForReads() { return absl::OkStatus(); }
};

struct DatabaseOptions {
  // Without a write-ahead log, a power loss may undo the writes since the last flush. The writes
  // that survive are always a prefix of those that were made.
  bool write_ahead_log = true;
  size_t memtable_bytes = size_t{32} << 20;    // The size of each of the two memtables.
  size_t block_cache_bytes = size_t{8} << 20;  // The cache holds blocks, indexes and filters.
  int background_jobs = 2;                     // One job flushes, and the remaining jobs compact.

  bool create_if_missing = true;
  bool read_only = false;  // If true, no file is modified, and Write silently discards its changes.
  // Called once, from any thread, if a background write fails, unless it is a compaction that
  // runs out of space. The owner must then terminate.
  std::function<void(const absl::Status&)> on_background_error;
  // Called from any thread, whenever an operation or a compaction of the open database finds a
  // corrupt, missing or unreadable file. The error is DataLoss and names the file. Must not block.
  std::function<void(const absl::Status&)> on_corruption = nullptr;
};

// Opens the RocksDB database in the directory `path`. Its files are accessed through `env`:
// rocksdb::Env::Default() in production, a faulty disk in tests. The options are fixed, so that
// members of different releases can read each other's files. The data that the returned database
// shows is durable, even if an earlier process died before its sync. Views keep the files open
// after the Database is destroyed.
//
// Corruption can make RocksDB open an older state and discard the newer files. Those deletions are
// therefore postponed until the caller shows that it accepts the contents, by a flush, a synced
// write or a successful CheckFilesExist.
//
// Errors name the directory and the problem. The code is NotFound if there is no database and none
// may be created, DataLoss if it is corrupt, FailedPrecondition if a newer release wrote it,
// Unavailable if another process has it open, and ResourceExhausted if the disk is full.
absl::StatusOr<std::unique_ptr<Database>> OpenRocksDatabase(rocksdb::Env* env,
                                                            const std::string& path,
                                                            const DatabaseOptions& options);

}  // namespace kv
