#include <rocksdb/cache.h>
#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/experimental.h>
#include <rocksdb/file_checksum.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/listener.h>
#include <rocksdb/options.h>
#include <rocksdb/perf_context.h>
#include <rocksdb/slice_transform.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/checkpoint.h>
#include <rocksdb/utilities/table_properties_collectors.h>
#include <rocksdb/write_batch.h>
#if __has_include(<rocksdb/advanced_cache.h>)  // Since RocksDB 8, this header defines Cache.
#include <rocksdb/advanced_cache.h>
#endif

#include <algorithm>
#include <atomic>
#include <cstdarg>
#include <future>
#include <map>

#include "absl/strings/match.h"
#include "absl/strings/str_replace.h"
#include "base/check.h"
#include "base/descriptors.h"
#include "base/mutex.h"
#include "base/status.h"
#include "storage/db/compaction_space.h"
#include "storage/db/database.h"
#include "storage/db/empty_ranges.h"
#include "storage/db/file_ledger.h"
#include "storage/db/long_keys.h"
#include "storage/db/memtable_order.h"
#include "storage/db/purge.h"
#include "storage/db/small_files.h"
#include "storage/disk/checked_file.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/disk_space.h"
#include "storage/disk/files.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// Disables RocksDB's info LOG. On a full disk RocksDB keeps writing to LOG after an error, which
// aborts the RocksDB builds of Linux distributions. Errors that matter are returned to the caller.
class NoLog : public rocksdb::Logger {
 public:
  NoLog() : Logger(rocksdb::InfoLogLevel::FATAL_LEVEL) {}
  void Logv(const char*, va_list) override {}
};

// The state database (the one without a write-ahead log) keeps its MVCC history, whose keys start
// with `h`, in a second column family. Most writes go there, with ascending keys, so the family's
// files never overlap and RocksDB never merges them (but see small_files.h). It rewrites each of
// them only once, to clear its sequence numbers.
constexpr char kHistoryTable = 'h';
const std::string kHistoryFamily = "history";

// RocksDB's min_blob_size. It is just above the largest key record with an inline value, which has
// kOutOfLineBytesMin plus 64 bytes for its other fields. Key records (table `k`) must stay out of
// blob files, because one live record would keep a whole file of deleted values on disk.
constexpr uint64_t kBlobBytesMin = 1024 + 64;
constexpr int kOpenFilesMax = 512;
// Each start adds a MANIFEST and a WAL file, and after a crash both keep their preallocated space.
// So reserve little for the MANIFEST, and flush the log once it has this many WAL files.
constexpr size_t kManifestPreallocationBytes = size_t{64} << 10;
constexpr std::ptrdiff_t kWalFilesForFlush = 8;
// The memory of a write batch up to this size is kept for the next write.
constexpr size_t kReusedBatchBytesMax = size_t{8} << 20;
// The number of level-0 files that triggers a compaction of the state.
constexpr int kLevel0FilesTrigger = 24;
// CompactForReads compacts only if there are at least this many level-0 files, and if there has
// been one seek for every kBytesPerSeek bytes of data. By then the seeks have cost more than the
// compaction will. LevelDB's `allowed_seeks` works the same way.
constexpr size_t kLevel0FilesForReads = 4;
constexpr uint64_t kBytesPerSeek = 64;
constexpr uint64_t kRowsForFlushMin = 4096;  // FlushForReads doesn't create smaller files.
// Each flush adds a history file, and only small ones are merged. So FlushForReads stops here.
constexpr size_t kHistoryFilesForFlushMax = 32;
// A compaction holds about a dozen copies of each input file's longest keys, so writing a key of
// this size lowers the level-0 compaction trigger until the database is closed.
constexpr size_t kHugeKeyBytes = size_t{256} << 10;
// An SST file is marked for compaction if any window of this many rows is half tombstones.
constexpr size_t kDeletionWindow = 8192;
// The share of a state memtable that its Bloom filter takes.
constexpr double kMemtableFilterRatio = 0.07;
// The free space that compactions leave for the Raft log, on top of what the next flush needs.
constexpr uint64_t kCompactionReserveBytes = uint64_t{6} << 20;
// After running out of space, compactions pause for this many calls of RetryCompactions. The pause
// doubles while they keep failing.
constexpr int kPauseCallsMin = 2;
constexpr int kPauseCallsMax = 64;

// The size of a state memtable. The replica flushes the state after about memtable_bytes of log
// entries. Make the buffer 50% larger, because if RocksDB flushed on its own just before that,
// every other file would be tiny.
size_t StateBufferBytes(const DatabaseOptions& options) { return options.memtable_bytes / 2 * 3; }

rocksdb::BlockBasedTableOptions TableOptions(const DatabaseOptions& options) {
  rocksdb::BlockBasedTableOptions table;
  // The newest format that RocksDB 7.8 can read. 9.x would write format 6 by default.
  table.format_version = 5;
  table.checksum = rocksdb::kXXH3;
  table.block_size = 8 << 10;
  if (!options.write_ahead_log) table.flush_block_policy_factory = NewBlockPolicyFactory();
  table.filter_policy.reset(rocksdb::NewBloomFilterPolicy(10));
  table.whole_key_filtering = true;
  table.partition_filters = false;
  table.index_type = rocksdb::BlockBasedTableOptions::kBinarySearch;
  // Use few shards. By default there are dozens, each smaller than one file's Bloom filter, so the
  // filter would never be cached and every Get would read and verify it again.
  table.block_cache = rocksdb::NewLRUCache(options.block_cache_bytes, 2 /* bits: four shards */);
  table.cache_index_and_filter_blocks = true;
  table.cache_index_and_filter_blocks_with_high_priority = true;
  table.pin_l0_filter_and_index_blocks_in_cache = true;
  return table;
}

void SetStateOptions(const DatabaseOptions& options, rocksdb::Options& rocks) {
  // This limit covers both column families, with two memtables each.
  rocks.db_write_buffer_size = 2 * options.memtable_bytes;
  rocks.write_buffer_size = StateBufferBytes(options);
  rocks.comparator = StateComparator();
  rocks.memtable_prefix_bloom_size_ratio = kMemtableFilterRatio;
  rocks.memtable_whole_key_filtering = true;
  // Speed up memtable inserts by remembering the last position for each two-byte key prefix (the
  // table and the next byte). This helps because a batch is sorted within each table, except for
  // its metadata rows, which have different prefixes.
  rocks.memtable_insert_with_hint_prefix_extractor.reset(rocksdb::NewCappedPrefixTransform(2));

  // Store large values in blob files, which compactions do not copy. A blob file is deleted only
  // when no SST file refers to it, so Mvcc::Reclaim rewrites its last live values.
  rocks.enable_blob_files = true;
  rocks.min_blob_size = kBlobBytesMin;
  rocks.blob_compression_type = rocksdb::kLZ4Compression;

  // Compact level 0 rarely, because each compaction also rewrites the overlapping rows of the base
  // level. Make the base level about as large as a full level 0.
  rocks.level0_file_num_compaction_trigger = kLevel0FilesTrigger;
  rocks.max_bytes_for_level_base = std::max<uint64_t>(rocks.max_bytes_for_level_base,
                                                      kLevel0FilesTrigger * options.memtable_bytes);
  rocks.level0_slowdown_writes_trigger = 48;
  rocks.level0_stop_writes_trigger = 72;
  // Compact files with many tombstones early, because tombstones slow down range reads.
  rocks.table_properties_collector_factories.push_back(
      rocksdb::NewCompactOnDeletionCollectorFactory(kDeletionWindow, kDeletionWindow / 2));
}

rocksdb::Options RocksOptions(rocksdb::Env* env, const DatabaseOptions& options,
                              const rocksdb::BlockBasedTableOptions& table) {
  rocksdb::Options rocks;
  rocks.env = env;
  rocks.create_missing_column_families = true;

  // Stop at the first error, and verify everything that can be verified.
  rocks.paranoid_checks = true;
  rocks.force_consistency_checks = true;
  rocks.verify_sst_unique_id_in_manifest = true;
  rocks.max_bgerror_resume_count = 0;
  rocks.file_checksum_gen_factory = rocksdb::GetFileChecksumGenCrc32cFactory();
  // Replay the WAL up to the first bad record. LogWatermark detects the loss of synced records.
  rocks.wal_recovery_mode = rocksdb::WALRecoveryMode::kPointInTimeRecovery;
  rocks.recycle_log_file_num = 0;
  rocks.manual_wal_flush = false;
  rocks.unordered_write = false;
  rocks.two_write_queues = false;
  rocks.enable_pipelined_write = false;
  rocks.allow_2pc = false;
  // With this check enabled, RocksDB before 7.10 wrongly reports WAL files as lost.
  rocks.track_and_verify_wals_in_manifest = false;
  rocks.avoid_flush_during_shutdown = true;
  // Recovery needs no flush, because SyncWhatRecoveryReads has already synced the WAL.
  rocks.avoid_flush_during_recovery = true;
  rocks.manifest_preallocation_size = kManifestPreallocationBytes;

  // Allow one writer and one flush at a time. With three memtables and two flushes, RocksDB 7.8 can
  // apply the updates of a retried flush in the wrong order.
  rocks.allow_concurrent_memtable_write = false;
  rocks.write_buffer_size = options.memtable_bytes;
  rocks.memtable_factory = NewMemtableFactory();
  // Flush the state's two column families atomically, so that they are consistent after a crash.
  rocks.atomic_flush = !options.write_ahead_log;
  rocks.max_write_buffer_number = 2;
  rocks.max_background_jobs = options.background_jobs;
  rocks.max_subcompactions = 1;
  // Make flushes and compactions sync after each MiB, instead of rate-limiting them. Otherwise an
  // fsync of the Raft log would have to wait for their dirty pages.
  rocks.bytes_per_sync = 1 << 20;
  rocks.strict_bytes_per_sync = true;
  rocks.wal_bytes_per_sync = 0;
  rocks.max_open_files = std::min(kOpenFilesMax, ComputeDescriptorBudget().database);
  rocks.skip_stats_update_on_db_open = true;
  rocks.avoid_unnecessary_blocking_io = true;

  // The next options define the on-disk format, which every kvd release must be able to read.
  rocks.level_compaction_dynamic_level_bytes = true;
  rocks.compression = options.write_ahead_log ? rocksdb::kNoCompression : rocksdb::kLZ4Compression;
  rocks.bottommost_compression = rocksdb::kDisableCompressionOption;
  rocks.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  if (options.write_ahead_log) {
    // Compact early to free space, because most flushed Raft log entries are deleted soon.
    rocks.level0_file_num_compaction_trigger = 2;
  } else {
    SetStateOptions(options, rocks);
  }

  rocks.allow_data_in_errors = false;
  rocks.info_log = std::make_shared<NoLog>();
  rocks.stats_dump_period_sec = 0;
  rocks.stats_persist_period_sec = 0;
  return rocks;
}

// The options of the history column family. It has no Bloom filters, because its files do not
// overlap, so a Get reads only one file anyway.
rocksdb::ColumnFamilyOptions HistoryOptions(const rocksdb::Options& options,
                                            rocksdb::BlockBasedTableOptions table) {
  rocksdb::ColumnFamilyOptions history(options);
  table.filter_policy = nullptr;
  history.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  history.memtable_prefix_bloom_size_ratio = 0;
  history.memtable_whole_key_filtering = false;
  history.memtable_insert_with_hint_prefix_extractor = nullptr;
  history.enable_blob_files = false;
  return history;
}

// An Env that uses the file system `files` and the clock of `disk`.
struct EnvWithFiles : rocksdb::EnvWrapper {
  EnvWithFiles(rocksdb::Env* disk, const std::shared_ptr<rocksdb::FileSystem>& files)
      : EnvWrapper(rocksdb::NewCompositeEnv(files)) {
    file_system_ = files;
    system_clock_ = disk->GetSystemClock();
  }
};

// Describes an SST or blob file. `checksum` is RocksDB's file checksum, a big-endian CRC-32C.
LiveFile DataFile(const std::string& path, uint64_t bytes, const std::string& checksum) {
  LiveFile file{{.name = path.substr(path.rfind('/') + 1), .bytes = bytes}};
  if (checksum.size() == 4) file.crc32c = __builtin_bswap32(ByteReader(checksum).U32());
  return file;
}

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
  bool running ABSL_GUARDED_BY(mutex) = false;  // True from a successful Open until Close.
  // The threads that StopCompactions has started, by column family index.
  std::map<size_t, std::future<void>> stops ABSL_GUARDED_BY(mutex);
  std::unique_ptr<rocksdb::DB> db;
  std::vector<rocksdb::ColumnFamilyHandle*> families;  // The second family, if any, is the history.
  std::shared_ptr<rocksdb::Cache> cache;
  EmptyRanges empty_ranges;
  std::atomic<uint64_t> seeks = 0;  // Cursor seeks in the default family, for CompactForReads.
  // How many of the cursors' steps there had to seek, because a key had too many old versions.
  std::atomic<uint64_t> reseeks = 0;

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
  uint64_t UnflushedBytes() const {
    using Properties = rocksdb::DB::Properties;
    if (configured.write_ahead_log) return 0;
    uint64_t bytes = 0;
    db->GetAggregatedIntProperty(Properties::kCurSizeAllMemTables, &bytes);
    const auto filter_bytes = static_cast<uint64_t>(
        kMemtableFilterRatio * static_cast<double>(StateBufferBytes(configured)));
    return bytes - std::min(bytes, filter_bytes);
  }
  uint64_t BytesForCompactions() {
    const uint64_t free = FreeBytes();
    const MutexLock lock(mutex);  // Compactions also run while `db` is being opened and closed.
    return free - std::min(free, kCompactionReserveBytes + (running ? UnflushedBytes() : 0));
  }

  // Disables auto compactions, because RocksDB would otherwise retry a failed one every second and
  // stall writes. This runs on another thread to avoid a deadlock: SetOptions waits for the writer,
  // which may be waiting for the calling thread.
  void StopCompactions(size_t family) {
    const MutexLock lock(mutex);
    if (!running || stops.contains(family)) return;
    stops[family] = std::async(std::launch::async, [this, family] {
      db->SetOptions(families[family], {{"disable_auto_compactions", "true"}})
          .PermitUncheckedError();
    });
  }
  absl::Status ResumeCompactions() {
    std::map<size_t, std::future<void>> stopped;
    {
      const MutexLock lock(mutex);
      stopped.swap(stops);
    }
    stopped.clear();  // Waits for the threads of StopCompactions.
    return ConvertStatus(db->EnableAutoCompaction(families), "compact");
  }
  void Close() {
    closed = true;
    // Destroying the futures waits for their threads. They are declared before the lock so that
    // this happens after the mutex is released.
    std::map<size_t, std::future<void>> pending_stops;
    const MutexLock lock(mutex);
    running = false;
    pending_stops.swap(stops);
  }

  std::vector<LiveFile> LiveFiles() const {
    std::vector<LiveFile> files = ledger->Files();
    std::erase_if(files, [this](const LiveFile& file) {  // Recovery does not need these files.
      return file.name == "IDENTITY" ||
             (file.name.ends_with(".log") && !configured.write_ahead_log);
    });
    for (rocksdb::ColumnFamilyHandle* handle : families) {
      rocksdb::ColumnFamilyMetaData family;
      db->GetColumnFamilyMetaData(handle, &family);
      for (const rocksdb::LevelMetaData& level : family.levels) {
        for (const rocksdb::SstFileMetaData& table : level.files) {
          files.push_back(DataFile(table.relative_filename, table.size, table.file_checksum));
        }
      }
      for (const rocksdb::BlobMetaData& blob : family.blob_files) {
        files.push_back(DataFile(blob.blob_file_name, blob.blob_file_size, blob.checksum_value));
      }
    }
    return files;
  }

  // Reports and returns `result`, the outcome of checking `file`. Returns OK instead if the file is
  // no longer live, because RocksDB may have deleted it during the check.
  absl::Status ReportIfLive(const LiveFile& file, const absl::Status& result) const {
    const auto is_same = [&file](const LiveFile& live) {
      return live.name == file.name && live.serial == file.serial;
    };
    if (result.ok() || closed || std::ranges::none_of(LiveFiles(), is_same)) {
      return absl::OkStatus();
    }
    return Report(result);
  }
  // Verifies the live files' checksums. Skips the SST and blob files that `wanted` rejects.
  absl::Status CheckFiles(absl::FunctionRef<bool(const std::string& name)> wanted,
                          ReadFrom from = ReadFrom::kPageCache) {
    for (const LiveFile& file : LiveFiles()) {
      if (IsDataFile(file.name) && !wanted(file.name)) continue;
      RETURN_IF_ERROR(ReportIfLive(file, CheckedFile(&env, path, file, from).ReadAll().status()));
    }
    return absl::OkStatus();
  }
  void CheckSourceFiles(const absl::Status& error) {
    if (!absl::IsDataLoss(error)) return;
    const auto mentions = [&](const auto& name) {
      return absl::StrContains(error.message(), name);
    };
    // Verify the SST and blob files that the error names, or all of them if it names none.
    const bool all = !mentions(".sst") && !mentions(".blob");
    CheckFiles([&](const std::string& name) { return all || mentions(name); }).IgnoreError();
  }
  absl::Status Report(const absl::Status& error) const {
    if (absl::IsDataLoss(error) && configured.on_corruption && !closed) {
      configured.on_corruption(error);
    }
    return error;
  }

  absl::Status ConvertStatus(const rocksdb::Status& status, std::string_view action) const {
    if (status.ok()) return absl::OkStatus();  // Fast path: this is called for every row.
    if (ShowsCorruption(status)) {
      std::string text = ErrorText(status);
      if (text.find(path) == text.npos) {
        text += "; the last file read was " + FileLedger::LastRead();
      }
      return Report(CorruptFile("the database " + path, text, TypeOfRocksError(status)));
    }
    return FromRocks(status, fmt::format("cannot {} the database {}", action, path));
  }
  absl::StatusOr<std::optional<std::string>> Get(const rocksdb::ReadOptions& options,
                                                 std::string_view key) const {
    std::string value;
    const rocksdb::Status status = db->Get(options, FamilyOf(key), key, &value);
    if (status.IsNotFound()) return std::nullopt;
    if (status.IsIncomplete()) return absl::UnavailableError("not in memory");
    RETURN_IF_ERROR(ConvertStatus(status, "read"));
    return value;
  }
};

// Reports the first failed background write. RocksDB's own retries are disabled, because a
// successful retry after a failed sync proves nothing; the process must terminate.
class BackgroundErrors : public rocksdb::EventListener {
 public:
  explicit BackgroundErrors(OpenDatabase& open) : open_(open) {}

  void OnCompactionCompleted(rocksdb::DB*, const rocksdb::CompactionJobInfo& job) override {
    // Leave it to RocksDB to retry the compactions of the Raft log, which are small.
    const bool lacked_space = !open_.configured.write_ahead_log && LacksSpaceForOutput(job.status);
    if (!lacked_space && !ShowsCorruption(job.status)) return;
    open_.StopCompactions(job.cf_name == kHistoryFamily ? 1 : 0);
    if (lacked_space) open_.compaction_lacked_space = true;
  }

  void OnTableFileCreationStarted(const rocksdb::TableFileCreationBriefInfo& file) override {
    if (file.reason == rocksdb::TableFileCreationReason::kCompaction) {
      open_.compaction_space->ExpectOutput(file.file_path);
    }
  }

  void OnBackgroundError(rocksdb::BackgroundErrorReason reason, rocksdb::Status* error) override {
    // Ignore a flush that the shutdown interrupted, because the Raft log still has the data.
    if (error->IsShutdownInProgress()) return;
    if (reason == rocksdb::BackgroundErrorReason::kCompaction && ShowsCorruption(*error)) {
      open_.compaction_failed = true;
      // ConvertStatus is called for its side effect: it reports the corruption to on_corruption.
      open_.ConvertStatus(*error, "compact").IgnoreError();
      *error = rocksdb::Status::OK();  // The compaction has changed nothing, so writes may go on.
      return;
    }
    if (reason == rocksdb::BackgroundErrorReason::kCompaction && LacksSpaceForOutput(*error)) {
      *error = rocksdb::Status::OK();  // RocksDB deletes the partial output.
      return;
    }
    const auto& report = open_.configured.on_background_error;
    if (reported_.exchange(true) || !report) return;
    report(FromRocks(*error, fmt::format("a background write to the database failed (reason {})",
                                         static_cast<int>(reason))));
  }

  // Disables auto recovery. RocksDB would flush once the disk has space again, even if
  // max_bgerror_resume_count is 0. Closing the database during that recovery would hang.
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, rocksdb::Status,
                            bool* auto_recovery) override {
    *auto_recovery = false;
  }

 private:
  OpenDatabase& open_;
  std::atomic<bool> reported_ = false;
};

// Grows the Env's shared thread pools, so that no database waits for another one's jobs. A member
// always has the log and the state open, and sometimes also a replacement state and a checkpoint.
void AddBackgroundThreads(rocksdb::Env* env, const DatabaseOptions& options) {
  const int databases = std::clamp(OpenDatabase::count.load(), 2, 4);
  env->IncBackgroundThreadsIfNeeded(databases, rocksdb::Env::Priority::HIGH);
  env->IncBackgroundThreadsIfNeeded(databases * (options.background_jobs - 1),
                                    rocksdb::Env::Priority::LOW);
}

// Opens the database at `open.path` with its column families.
rocksdb::Status Open(OpenDatabase& open) {
  const DatabaseOptions& options = open.configured;
  if (!options.read_only) AddBackgroundThreads(&open.env, options);
  const rocksdb::BlockBasedTableOptions table = TableOptions(options);
  rocksdb::Options rocks = RocksOptions(&open.env, options, table);
  rocks.create_if_missing = !options.read_only;
  rocks.listeners.push_back(std::make_shared<BackgroundErrors>(open));
  std::vector<rocksdb::ColumnFamilyDescriptor> families = {
      {rocksdb::kDefaultColumnFamilyName, rocks}};
  if (!options.write_ahead_log) families.emplace_back(kHistoryFamily, HistoryOptions(rocks, table));
  std::conditional_t<(ROCKSDB_MAJOR < 10), rocksdb::DB*, std::unique_ptr<rocksdb::DB>> opened = {};
  const rocksdb::Status status =
      options.read_only
          ? rocksdb::DB::OpenForReadOnly(rocks, open.path, families, &open.families, &opened)
          : rocksdb::DB::Open(rocks, open.path, families, &open.families, &opened);
  open.db = std::unique_ptr<rocksdb::DB>(std::exchange(opened, nullptr));
  open.cache = table.block_cache;
  const MutexLock lock(open.mutex);
  open.running = status.ok();
  return status;
}

rocksdb::ReadOptions VerifiedRead() {
  rocksdb::ReadOptions options;
  options.verify_checksums = true;
  return options;
}

// The number of filters and indexes that this thread has read from files.
uint64_t MetadataReads() {
  const rocksdb::PerfContext& counts = *rocksdb::get_perf_context();
  return counts.filter_block_read_count + counts.index_block_read_count;
}

// A RocksDB snapshot. Compactions keep its data until the last reader has released it.
struct PinnedSnapshot {
  explicit PinnedSnapshot(std::shared_ptr<OpenDatabase> open)
      : database(std::move(open)), snapshot(database->db->GetSnapshot()) {}
  ~PinnedSnapshot() { database->db->ReleaseSnapshot(snapshot); }
  PinnedSnapshot(const PinnedSnapshot&) = delete;
  PinnedSnapshot& operator=(const PinnedSnapshot&) = delete;

  rocksdb::ReadOptions ReadOptions() const {
    rocksdb::ReadOptions options = VerifiedRead();
    options.snapshot = snapshot;
    return options;
  }

  const std::shared_ptr<OpenDatabase> database;
  const rocksdb::Snapshot* const snapshot;
};

// A RocksDB iterator over a range. An empty bound is no bound.
class BoundedIterator {
 public:
  BoundedIterator(const OpenDatabase& database, rocksdb::ReadOptions options,
                  EmptyRanges::Range range)
      : range_(std::move(range)), lower_(range_.lower), upper_(range_.upper) {
    if (!lower_.empty()) options.iterate_lower_bound = &lower_;
    if (!upper_.empty()) options.iterate_upper_bound = &upper_;
    // Turn off range deletion support in the state database, which doesn't use it. With that
    // support, a RocksDB 7.8 iterator silently skips the rest of a level after a corrupt file. The
    // Raft log does need range deletions, but LogStore detects missing entries itself.
    options.ignore_range_deletions = !database.configured.write_ahead_log;
    iterator_.reset(database.db->NewIterator(options, database.FamilyOf(range_.lower)));
  }
  const EmptyRanges::Range& range() const { return range_; }
  rocksdb::Iterator* get() const { return iterator_.get(); }

 private:
  const EmptyRanges::Range range_;
  const rocksdb::Slice lower_;
  const rocksdb::Slice upper_;
  std::unique_ptr<rocksdb::Iterator> iterator_;  // Declared last, so that it is destroyed first.
};

// A cursor that avoids long runs of tombstones. Its main iterator gives up after kDeadRowsMax dead
// rows. The cursor then jumps over the ranges that are known to be empty (empty_ranges.h), searches
// the remainder with a second iterator, and records the range that it skipped as empty.
class RocksCursor final : public Cursor {
 public:
  RocksCursor(std::shared_ptr<const PinnedSnapshot> snapshot, std::string_view lower,
              std::string_view upper)
      : pinned_(std::move(snapshot)), database_(*pinned_->database) {
    Open({std::string(lower), std::string(upper)});
  }
  ~RocksCursor() override {
    if (main_->range().lower.starts_with(kHistoryTable)) return;
    pinned_->database->seeks += seeks_;
    if (reseeks_ > 0) pinned_->database->reseeks += reseeks_;
  }

  void Seek(std::string_view key) override {
    edge_ = key;
    Move(/*forwards=*/true, /*can_step=*/false);
  }
  void SeekForPrev(std::string_view key) override {
    edge_ = KeyAfter(key);
    Move(/*forwards=*/false, /*can_step=*/false);
  }
  void Next() override {
    edge_.assign(key()).push_back('\0');
    Move(/*forwards=*/true, CanStep());
  }
  void Prev() override {
    edge_ = key();
    Move(/*forwards=*/false, CanStep());
  }
  bool Valid() const override { return valid_; }
  std::string_view key() const override { return key_; }
  std::string_view value() const override { return row_->value().ToStringView(); }
  absl::Status status() const override { return database_.ConvertStatus(row_->status(), "scan"); }

 private:
  // After this many steps, a cursor stops filling the block cache, so that it doesn't evict what
  // clients need. Such a long scan comes from hashing, compacting or exporting the data, and nobody
  // reads its blocks again soon.
  static constexpr size_t kCachedStepsMax = 10'000;
  // Stepping over this many tombstones and old versions takes about as long as a jump.
  static constexpr uint64_t kDeadRowsMax = 64;
  // Puts can fragment an empty range. After this many jumps, the search steps through the rest.
  static constexpr int kJumpsMax = 64;

  rocksdb::ReadOptions Options() const {
    rocksdb::ReadOptions options = pinned_->ReadOptions();
    options.fill_cache = steps_ < kCachedStepsMax;
    return options;
  }
  void Open(EmptyRanges::Range range) {
    rocksdb::ReadOptions options = Options();
    if (database_.HasEmptyRanges(range.lower) && !range.upper.empty()) {
      options.max_skippable_internal_keys = kDeadRowsMax;
    }
    row_ = main_.emplace(database_, options, std::move(range)).get();
  }
  // Counts a step, and returns whether the main iterator is at the current row, so that no seek is
  // needed. At kCachedStepsMax steps, it reopens the iterator to turn off fill_cache.
  bool CanStep() {
    ++steps_;
    if (steps_ != kCachedStepsMax) return row_ == main_->get();
    Open(main_->range());
    return false;
  }

  void Move(bool forwards, bool can_step) {
    // Use RocksDB's seek counter, because even Next and Prev seek if a key has many old versions.
    const uint64_t& seeks_of_thread = rocksdb::get_perf_context()->seek_child_seek_count;
    const uint64_t seeks_before = seeks_of_thread;
    row_ = main_->get();
    if (!can_step) {
      SeekPast(edge_, forwards);
    } else if (forwards) {
      row_->Next();
    } else {
      row_->Prev();
    }
    valid_ = row_->Valid();
    if (!valid_ && GaveUp()) {
      Jump(forwards);
      valid_ = row_->Valid();
    }
    if (valid_) key_ = row_->key().ToStringView();
    seeks_ += seeks_of_thread - seeks_before;
    if (can_step && seeks_of_thread != seeks_before) ++reseeks_;
  }
  // Moves to the first row at or after `edge` or, going backwards, to the last row before it.
  void SeekPast(const std::string& edge, bool forwards) {
    if (forwards) return row_->Seek(edge);
    row_->SeekForPrev(edge);
    if (row_->Valid() && row_->key() == edge) row_->Prev();
  }
  bool GaveUp() const { return !row_->Valid() && row_->status().IsIncomplete(); }

  // Finds the next row after the main iterator gave up, and records the skipped range as empty.
  void Jump(bool forwards) {
    EmptyRanges& empty = pinned_->database->empty_ranges;
    const EmptyRanges::Sequence at = pinned_->snapshot->GetSequenceNumber();
    EmptyRanges::Range skipped = main_->range();
    std::string& start = forwards ? skipped.lower : skipped.upper;
    start = std::clamp(edge_, skipped.lower, skipped.upper);
    EmptyRanges::Range rest = skipped;
    const auto next_part = [&] {
      return forwards ? empty.FirstPart(rest, at) : empty.LastPart(rest, at);
    };
    const auto start_of = [forwards](const EmptyRanges::Range& range) -> const std::string& {
      return forwards ? range.lower : range.upper;
    };
    // If a known empty range comes first, seek past it and give the main iterator another try.
    if (const EmptyRanges::Range part = next_part(); start_of(part) != start_of(rest)) {
      SeekPast(start_of(part), forwards);
      if (!GaveUp()) return;
    }
    // Search the remaining parts one by one, with an iterator that never gives up.
    int jumps = 0;
    do {
      ++jumps;
      row_ = search_.emplace(database_, Options(), jumps < kJumpsMax ? next_part() : rest).get();
      const EmptyRanges::Range& part = search_->range();
      SeekPast(start_of(part), forwards);
      if (forwards) {
        rest.lower = part.upper;
      } else {
        rest.upper = part.lower;
      }
    } while (!row_->Valid() && row_->status().ok() && rest.lower < rest.upper);
    if (!row_->status().ok()) return;
    if (row_->Valid()) {
      const std::string_view found = row_->key().ToStringView();
      if (forwards) {
        skipped.upper = found;
      } else {
        skipped.lower = KeyAfter(found);
      }
    }
    uint64_t oldest = 0;
    database_.db->GetIntProperty(rocksdb::DB::Properties::kOldestSnapshotSequence, &oldest);
    empty.Add(skipped, at, oldest);
  }

  const std::shared_ptr<const PinnedSnapshot> pinned_;
  const OpenDatabase& database_;
  size_t steps_ = 0;
  // The number of seeks. One seek counts once for each memtable, level-0 file and deeper level.
  uint64_t seeks_ = 0;
  uint64_t reseeks_ = 0;  // See OpenDatabase::reseeks.
  // Where the next move starts. Forwards, it finds the first row at or after this key; backwards,
  // the last row before it.
  std::string edge_;
  std::optional<BoundedIterator> main_;
  std::optional<BoundedIterator> search_;
  rocksdb::Iterator* row_ = nullptr;  // Whichever of the two iterators moved last.
  // The position of `row_`, cached because callers ask repeatedly and RocksDB's accessors are slow.
  bool valid_ = false;
  std::string_view key_;
};

class RocksView : public DatabaseView {
 public:
  explicit RocksView(std::shared_ptr<const PinnedSnapshot> snapshot)
      : pinned_(std::move(snapshot)) {}

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    return pinned_->database->Get(pinned_->ReadOptions(), key);
  }
  absl::Status GetMany(std::span<const std::string> keys, VisitRow visit) const override {
    if (keys.empty()) return absl::OkStatus();
    const OpenDatabase& database = *pinned_->database;
    const std::vector<rocksdb::Slice> slices(keys.begin(), keys.end());
    std::vector<rocksdb::PinnableSlice> values(keys.size());
    std::vector<rocksdb::Status> statuses(keys.size());
    database.db->MultiGet(pinned_->ReadOptions(), database.FamilyOf(keys.front()), keys.size(),
                          slices.data(), values.data(), statuses.data());
    for (size_t i = 0; i < keys.size(); ++i) {
      const bool found = !statuses[i].IsNotFound();
      // On corruption, repeat the read with Get, because MultiGet does not reveal the corrupt file.
      if (statuses[i].IsCorruption()) RETURN_IF_ERROR(Get(keys[i]).status());
      if (found) RETURN_IF_ERROR(database.ConvertStatus(statuses[i], "read"));
      RETURN_IF_ERROR(visit(found ? std::optional(values[i].ToStringView()) : std::nullopt));
    }
    return absl::OkStatus();
  }
  absl::StatusOr<std::optional<std::string>> GetFromMemory(std::string_view key) const override {
    rocksdb::ReadOptions options = pinned_->ReadOptions();
    options.read_tier = rocksdb::kBlockCacheTier;
    absl::StatusOr<std::optional<std::string>> value = pinned_->database->Get(options, key);
    // Treat an empty value as a cache miss: RocksDB 7.8 returns one if the file is not open.
    if (value.ok() && *value && (*value)->empty()) return absl::UnavailableError("not in memory");
    return value;
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override {
    return std::make_unique<RocksCursor>(pinned_, lower, upper);
  }
  absl::Status WithRocks(const ReadRocks& read) const override {
    return read(*pinned_->database->db, pinned_->ReadOptions());
  }
  void ReportCorruption(const absl::Status& error) const override {
    pinned_->database->Report(error).IgnoreError();
  }

 private:
  const std::shared_ptr<const PinnedSnapshot> pinned_;
};

class RocksScrubPass : public ScrubPass {
 public:
  RocksScrubPass(const std::shared_ptr<OpenDatabase>& open, rocksdb::Env* env)
      : open_(open), env_(env), path_(open->path), files_(open->LiveFiles()) {
    std::erase_if(files_, [](const LiveFile& file) { return file.bytes == 0; });
    std::ranges::reverse(files_);
    for (const LiveFile& file : files_) bytes_ += file.bytes;
  }

  uint64_t bytes_left() const override {
    const std::shared_ptr<OpenDatabase> open = open_.lock();
    return open == nullptr || open->closed ? 0 : bytes_ - (reader_ ? reader_->offset() : 0);
  }

  absl::Status Step() override {
    if (bytes_left() == 0) return absl::OkStatus();
    const LiveFile file = files_.back();
    if (!reader_) reader_.emplace(env_, path_, file, ReadFrom::kDisk);
    const absl::Status status = reader_->Next().status();
    if (status.ok() && reader_->offset() < file.bytes) return absl::OkStatus();
    reader_.reset();
    files_.pop_back();
    bytes_ -= file.bytes;
    const std::shared_ptr<OpenDatabase> open = open_.lock();
    return open == nullptr ? absl::OkStatus() : open->ReportIfLive(file, status);
  }

 private:
  const std::weak_ptr<OpenDatabase> open_;
  rocksdb::Env* const env_;
  const std::string path_;
  std::vector<LiveFile> files_;  // The remaining files. The last one is read next.
  uint64_t bytes_ = 0;           // The total size of the files in `files_`.
  std::optional<CheckedFile> reader_;
};

class RocksDatabase : public Database {
 public:
  RocksDatabase(std::shared_ptr<OpenDatabase> open, rocksdb::Env* env)
      : open_(std::move(open)), env_(env) {}
  ~RocksDatabase() override { open_->Close(); }

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    // Do not fill the block cache, because the caller is about to overwrite the row. Otherwise a
    // write-only load would make the process grow to its memory limit.
    rocksdb::ReadOptions options = VerifiedRead();
    options.fill_cache = false;
    const uint64_t before = MetadataReads();
    absl::StatusOr<std::optional<std::string>> value = open_->Get(options, key);
    // If a Bloom filter or index block had to be read from disk, repeat the Get with fill_cache to
    // cache that block. Otherwise newer RocksDB releases would reread it on every Get.
    if (MetadataReads() != before) return open_->Get(VerifiedRead(), key);
    return value;
  }

  std::optional<std::string> Prefetch(std::string_view key) const override {
    std::string value;
    if (!open_->db->Get(VerifiedRead(), open_->FamilyOf(key), key, &value).ok()) return {};
    return value;
  }

  absl::StatusOr<std::optional<std::string>> GetPersisted(std::string_view key) const override {
    rocksdb::ReadOptions options = VerifiedRead();
    options.read_tier = rocksdb::kPersistedTier;
    return open_->Get(options, key);
  }

  std::shared_ptr<const DatabaseView> View() const override {
    return std::make_shared<RocksView>(std::make_shared<const PinnedSnapshot>(open_));
  }

  absl::Status Write(const WriteSet& writes, Sync sync) override {
    KV_CHECK(sync == Sync::kNo || write_ahead_log_, "a synced write needs a write-ahead log");
    if (open_->configured.read_only) return absl::OkStatus();
    if (sync == Sync::kYes) open_->ledger->DeletePostponed();
    batch_.Clear();
    // Allocate a large batch at its final size, because growing it would double its memory use.
    constexpr size_t kRowFrameBytes = 12;
    const size_t bytes = writes.bytes() + kRowFrameBytes * writes.size();
    if (bytes > kReusedBatchBytesMax) batch_ = rocksdb::WriteBatch(bytes);
    const EmptyRanges::Sequence sequence = open_->db->GetLatestSequenceNumber() + 1;
    for (const WriteSet::Change& change : writes.changes()) {
      // Huge keys make compactions use a lot of memory, so compact fewer files at a time.
      if (change.key.size() >= kHugeKeyBytes && !had_huge_key_) {
        had_huge_key_ = true;
        RETURN_IF_ERROR(open_->ConvertStatus(
            open_->db->SetOptions({{"level0_file_num_compaction_trigger", "4"}}), "write to"));
      }
      rocksdb::Status added;
      rocksdb::ColumnFamilyHandle* const family = open_->FamilyOf(change.key);
      if (change.value) {
        if (open_->HasEmptyRanges(change.key)) open_->empty_ranges.OnPut(change.key, sequence);
        added = batch_.Put(family, change.key, *change.value);
      } else if (change.upper.empty()) {
        added = batch_.Delete(family, change.key);
      } else {
        added = batch_.DeleteRange(family, change.key, change.upper);
      }
      RETURN_IF_ERROR(open_->ConvertStatus(added, "write to"));
    }
    rocksdb::WriteOptions options;
    options.disableWAL = !write_ahead_log_;
    options.sync = sync == Sync::kYes;
    const rocksdb::Status written = open_->db->Write(options, &batch_);
    if (bytes > kReusedBatchBytesMax) batch_ = rocksdb::WriteBatch();
    RETURN_IF_ERROR(open_->ConvertStatus(written, "write to"));
    // Not earlier, because the caller must first have accepted what recovery found in those files.
    const bool flushes = sync == Sync::kYes && std::exchange(has_many_wal_files_, false) &&
                         HasRoomToFlush(2 * open_->configured.memtable_bytes);
    return flushes ? ReleaseBuffers() : absl::OkStatus();
  }

  absl::Status Flush() override {
    open_->ledger->DeletePostponed();
    if (write_ahead_log_) return open_->ConvertStatus(open_->db->SyncWAL(), "sync");
    return open_->ConvertStatus(open_->db->Flush(rocksdb::FlushOptions(), open_->families),
                                "flush");
  }

  std::optional<uint64_t> FreeBytes() const override { return open_->FreeBytes(); }
  uint64_t UnflushedBytes() const override { return open_->UnflushedBytes(); }

  absl::Status ReleaseBuffers() override {
    // Do nothing if a flush is running, because DB::Flush would block even with wait = false.
    if (Property(rocksdb::DB::Properties::kNumImmutableMemTable) > 0) return absl::OkStatus();
    rocksdb::FlushOptions options;
    options.wait = false;
    return open_->ConvertStatus(open_->db->Flush(options, open_->families), "flush");
  }

  absl::StatusOr<std::shared_ptr<const DatabaseView>> Checkpoint(const std::string& path) override {
    KV_CHECK(!write_ahead_log_, "a checkpoint does not contain the write-ahead log");
    rocksdb::Checkpoint* created = nullptr;
    // A cleanup job may have removed the parent while it was empty.
    RETURN_IF_ERROR(CreateDirectory(env_, ParentDirectory(path)));
    RETURN_IF_ERROR(
        open_->ConvertStatus(rocksdb::Checkpoint::Create(open_->db.get(), &created), "copy"));
    const std::unique_ptr<rocksdb::Checkpoint> checkpoint(created);
    // The maximum log_size_for_flush keeps CreateCheckpoint from doing an expensive flush.
    constexpr uint64_t kNeverFlush = UINT64_MAX;
    const rocksdb::Status copied = checkpoint->CreateCheckpoint(path, kNeverFlush);
    // A copy error doesn't say whether the source or the target is at fault, so check the source.
    if (!copied.ok()) RETURN_IF_ERROR(CheckFilesExist());
    // Verify MANIFEST and the other small files, but no SST or blob files.
    RETURN_IF_ERROR(open_->CheckFiles([](const std::string&) { return false; }));
    RETURN_IF_ERROR(FromRocks(
        copied, fmt::format("cannot create checkpoint {} of the database {}", path, open_->path)));
    RETURN_IF_ERROR(SyncDirectory(env_, ParentDirectory(path)));
    // Open the checkpoint read-only, so that the caller can see which writes it contains.
    DatabaseOptions options;
    options.write_ahead_log = false;
    options.read_only = true;
    options.on_corruption = [weak = std::weak_ptr(open_)](const absl::Status& error) {
      if (const auto original = weak.lock()) original->CheckSourceFiles(error);
    };
    auto copy = std::make_shared<OpenDatabase>(env_, path, options);
    RETURN_IF_ERROR(copy->ConvertStatus(Open(*copy), "open"));
    return std::make_shared<RocksView>(std::make_shared<const PinnedSnapshot>(std::move(copy)));
  }

  void CheckSourceFiles(const absl::Status& error) const override {
    open_->CheckSourceFiles(error);
  }

  absl::StatusOr<bool> Reclaim() override {
    if (!CanCompact() || !HasRoomToFlush()) return false;
    RETURN_IF_ERROR(Flush());  // Tombstones free no space while they are in a memtable.
    for (rocksdb::ColumnFamilyHandle* family : open_->families) {
      RETURN_IF_ERROR(StartCompaction(family));
    }
    return true;
  }

  absl::Status RetryCompactions() override {
    if (!open_->compaction_lacked_space || open_->compaction_failed) {
      paused_calls_ = 0;
      if (Property(rocksdb::DB::Properties::kCompactionPending) == 0 && CanCompact()) {
        pause_calls_ = kPauseCallsMin;
      }
      return absl::OkStatus();
    }
    // Resuming writes RocksDB's OPTIONS file, so it needs some space itself.
    if (++paused_calls_ < pause_calls_ || open_->BytesForCompactions() == 0)
      return absl::OkStatus();
    paused_calls_ = 0;
    pause_calls_ = std::min(2 * pause_calls_, kPauseCallsMax);
    open_->compaction_lacked_space = false;
    return open_->ResumeCompactions();
  }

  std::unique_ptr<PurgePass> Purge() override {
    open_->ledger->DeletePostponed();
    return NewRocksPurge(
        {.db = *open_->db,
         .families = open_->families,
         .write_ahead_log = write_ahead_log_,
         .start_compaction = std::bind_front(&RocksDatabase::StartCompaction, this),
         .convert = [this](const auto& status) { return open_->ConvertStatus(status, "compact"); },
         .token = purge_token_});
  }

  absl::Status CompactForReads() override {
    RETURN_IF_ERROR(MergeSmallFiles());
    if (open_->seeks == 0) return absl::OkStatus();
    rocksdb::ColumnFamilyMetaData files;
    open_->db->GetColumnFamilyMetaData(open_->families.front(), &files);
    RETURN_IF_ERROR(FlushForReads(files.size));
    if (files.levels.front().files.size() < kLevel0FilesForReads) {
      open_->seeks = 0;
      return absl::OkStatus();
    }
    if (open_->seeks * kBytesPerSeek < files.size || !CanCompact()) return absl::OkStatus();
    open_->seeks = 0;
    return StartCompaction(open_->families.front());
  }

  absl::StatusOr<std::unique_ptr<ScrubPass>> Scrub() const override {
    return std::make_unique<RocksScrubPass>(open_, env_);
  }

  absl::Status CheckFilesExist() const override {
    for (const LiveFile& file : open_->LiveFiles()) {
      RETURN_IF_ERROR(open_->ReportIfLive(file, CheckTail(file)));
    }
    open_->ledger->DeletePostponed();
    return absl::OkStatus();
  }

  absl::Status Recheck(std::string_view finding) const override {
    const auto wanted = [&](const std::string& name) {
      return write_ahead_log_ || finding.find(name) != finding.npos;
    };
    RETURN_IF_ERROR(CheckFilesExist());
    RETURN_IF_ERROR(open_->CheckFiles(wanted, ReadFrom::kDisk));
    return open_->compaction_failed.exchange(false) ? open_->ResumeCompactions() : absl::OkStatus();
  }

  uint64_t SizeOnDisk() const override {
    uint64_t bytes = Property(rocksdb::DB::Properties::kLiveSstFilesSize) +
                     Property(rocksdb::DB::Properties::kLiveBlobFileSize);
    for (const auto& name : ListDirectory(env_, open_->path).value_or(std::vector<std::string>())) {
      if (name.ends_with(".log")) bytes += FileBytes(env_, open_->path + "/" + name).value_or(0);
    }
    return bytes;
  }

  uint64_t CompactionDebt() const override {
    return Property(rocksdb::DB::Properties::kEstimatePendingCompactionBytes);
  }

  DatabaseMemory Memory() const override {
    DatabaseMemory memory;
    // All families share one cache.
    open_->db->GetIntProperty(rocksdb::DB::Properties::kBlockCacheUsage, &memory.caches);
    // Report 0 for empty memtables, although RocksDB counts their Bloom filter and first block.
    const uint64_t entries = Property(rocksdb::DB::Properties::kNumEntriesActiveMemTable) +
                             Property(rocksdb::DB::Properties::kNumEntriesImmMemTables);
    if (entries > 0) memory.write_buffers = Property(rocksdb::DB::Properties::kCurSizeAllMemTables);
    return memory;
  }

  void SetCacheSize(CacheSize size) override {
    open_->cache->SetCapacity(CacheBytes(open_->configured.block_cache_bytes, size));
  }

 private:
  // Checks the size and the last bytes of `file`, a cheap way to detect truncation or replacement.
  absl::Status CheckTail(const LiveFile& file) const {
    RETURN_IF_ERROR(CheckFileSize(env_, open_->path, file));
    if (file.tail.empty()) return absl::OkStatus();
    CheckedFile reader(env_, open_->path, file);
    ASSIGN_OR_RETURN(const std::string tail,
                     reader.ReadUnchecked(file.bytes - file.tail.size(), file.tail.size()));
    if (tail == file.tail && !file.was_truncated) return absl::OkStatus();
    return CorruptFile(open_->path + "/" + file.name, "it was truncated, modified or replaced");
  }

  // A memtable keeps every version of a key, and a flush drops the old ones. So flush once skipping
  // them has cost more than the flush and the compaction that follows from it.
  absl::Status FlushForReads(uint64_t file_bytes) {
    const uint64_t rows = Property(rocksdb::DB::Properties::kNumEntriesActiveMemTable);
    if (rows < kRowsForFlushMin) open_->reseeks = 0;
    if (open_->reseeks <= rows + file_bytes / kBytesPerSeek) return absl::OkStatus();
    open_->reseeks = 0;
    rocksdb::ColumnFamilyMetaData history;
    open_->db->GetColumnFamilyMetaData(open_->families.back(), &history);
    const bool flushes = history.file_count < kHistoryFilesForFlushMax && HasRoomToFlush();
    return flushes ? ReleaseBuffers() : absl::OkStatus();
  }

  bool CanCompact() const {
    return !open_->compaction_failed &&
           Property(rocksdb::DB::Properties::kNumRunningCompactions) == 0;
  }
  // Starts a background compaction of `family`. It doesn't use CompactRange, which blocks a thread
  // until it has finished. Also, before RocksDB 8.1, CompactRange with atomic_flush and no WAL can
  // lose rows of one column family after a power loss.
  absl::Status StartCompaction(rocksdb::ColumnFamilyHandle* family) {
    RETURN_IF_ERROR(SeedLastLevel(family));
    return open_->ConvertStatus(
        rocksdb::experimental::SuggestCompactRange(open_->db.get(), family, nullptr, nullptr),
        "compact");
  }

  // If all files are in level 0, compacts the oldest one into the last level. SuggestCompactRange
  // skips the deepest level that has files, so it would otherwise do nothing.
  absl::Status SeedLastLevel(rocksdb::ColumnFamilyHandle* family) {
    rocksdb::ColumnFamilyMetaData files;
    open_->db->GetColumnFamilyMetaData(family, &files);
    const std::vector<rocksdb::SstFileMetaData>& newest_first = files.levels.front().files;
    if (newest_first.empty() || newest_first.size() < files.file_count) return absl::OkStatus();
    return CompactFiles(family, {newest_first.back().name}, files.levels.back().level);
  }

  absl::Status MergeSmallFiles() {
    if (write_ahead_log_ || open_->compaction_lacked_space || !CanCompact()) {
      return absl::OkStatus();
    }
    // A purge would miss old data that a merge has moved to a new file.
    if (purge_token_.use_count() > 1) return absl::OkStatus();
    rocksdb::ColumnFamilyMetaData history;
    open_->db->GetColumnFamilyMetaData(open_->families.back(), &history);
    if (const std::optional<SmallFiles> small = FindSmallFiles(history)) {
      RETURN_IF_ERROR(CompactFiles(open_->families.back(), small->names, small->level));
    }
    rocksdb::ColumnFamilyMetaData state;
    open_->db->GetColumnFamilyMetaData(open_->families.front(), &state);
    const std::optional<SmallFiles> tables = FindTablesOfSmallBlobFiles(state);
    if (!tables || !HasRoomToFlush(2 * kBlobMergeBytesMax)) return absl::OkStatus();
    RETURN_IF_ERROR(open_->ConvertStatus(SetBlobGcCutoff(*open_->db, 1), "compact"));
    absl::Status status = CompactFiles(open_->families.front(), tables->names, tables->level);
    status.Update(open_->ConvertStatus(SetBlobGcCutoff(*open_->db, 0), "compact"));
    return status;
  }

  // Blocks until the files are compacted into `level`.
  absl::Status CompactFiles(rocksdb::ColumnFamilyHandle* family,
                            const std::vector<std::string>& names, int level) {
    rocksdb::CompactionOptions options;
    // Despite its name, this value selects the column family's configured compression.
    options.compression = rocksdb::kDisableCompressionOption;
    const rocksdb::Status status = open_->db->CompactFiles(options, family, names, level);
    // Ignore these two errors: they mean that an automatic compaction got to the file first.
    if (status.IsAborted() || status.IsInvalidArgument()) return absl::OkStatus();
    if (LacksSpaceForOutput(status)) return absl::OkStatus();  // A later call tries again.
    // BackgroundErrors has already reported this corruption.
    if (ShowsCorruption(status) && open_->compaction_failed) return absl::OkStatus();
    return open_->ConvertStatus(status, "compact");
  }

  uint64_t Property(const std::string& name) const {
    uint64_t value = 0;
    return open_->db->GetAggregatedIntProperty(name, &value) ? value : 0;
  }

  const std::shared_ptr<OpenDatabase> open_;
  rocksdb::Env* const env_;
  const bool write_ahead_log_ = open_->configured.write_ahead_log;
  rocksdb::WriteBatch batch_;  // The single writer reuses this batch to keep its memory.
  bool had_huge_key_ = false;
  const std::shared_ptr<const void> purge_token_ = std::make_shared<bool>();
  bool has_many_wal_files_ =
      std::ranges::count_if(open_->ledger->Files(), [](const LiveFile& file) {
        return file.name.ends_with(".log");
      }) >= kWalFilesForFlush;
  // How long compactions pause for lack of space, and how long they have, in RetryCompactions
  // calls.
  int pause_calls_ = kPauseCallsMin;
  int paused_calls_ = 0;
};

// Whether any SST file in `path` has format_version >= 6. It looks for the extra magic number that
// such files have in their footer, because one corrupt byte could fake the version field.
bool HasNewerTable(rocksdb::Env* env, const std::string& path) {
  constexpr uint64_t kMagicFromEnd = 52;
  const auto has_newer_format = [&](const std::string& name) {
    const uint64_t bytes = FileBytes(env, path + "/" + name).value_or(0);
    if (!name.ends_with(".sst") || bytes < kMagicFromEnd) return false;
    const auto magic = CheckedFile(env, path, {name}).ReadUnchecked(bytes - kMagicFromEnd, 4);
    return magic.ok() && ByteReader(*magic).U32() == 0x7a003e;
  };
  const absl::StatusOr<std::vector<std::string>> names = ListDirectory(env, path);
  return names.ok() && std::ranges::any_of(*names, has_newer_format);
}

absl::Status DescribeOpenFailure(rocksdb::Env* env, const std::string& path,
                                 const rocksdb::Status& status) {
  // Correct the file name: RocksDB reports a missing .sst file with LevelDB's suffix .ldb.
  const std::string text = absl::StrReplaceAll(ErrorText(status), {{".ldb", ".sst"}});
  const auto mentions = [&text](std::string_view words) { return text.find(words) != text.npos; };
  const DiskErrorType type = TypeOfRocksError(status);
  if (status.IsNoSpace()) {
    const absl::Status full = ResourceExhausted(
        "cannot open the database {}: disk full; free some space and restart kvd ({})", path, text);
    return DiskError(full, type);
  }
  if (status.IsIOError() && type == DiskErrorType::kOther &&
      (mentions("lock hold by") || mentions("While lock file"))) {
    return Unavailable("the database {} is open in another process; stop that process first ({})",
                       path, text);
  }
  const bool unknown_format = mentions("format_version") || mentions("nknown format");
  if (unknown_format && HasNewerTable(env, path)) {
    return FailedPrecondition(
        "the database {} was written by a newer release; use that release or a later one ({})",
        path, text);
  }
  if (ShowsCorruption(status) || unknown_format || mentions("Column family not found")) {
    return CorruptFile("the database " + path, text, type);
  }
  return FromRocks(
      status,
      fmt::format("cannot open the database {} (check the directory, its permissions and the disk)",
                  path));
}

// Fails if there is data but no CURRENT file, because RocksDB would create a new database over it.
absl::Status CheckPresence(rocksdb::Env* env, const std::string& path, bool create_if_missing) {
  ASSIGN_OR_RETURN(const bool directory, FileExists(env, path));
  ASSIGN_OR_RETURN(const bool current, FileExists(env, path + "/CURRENT"));
  if (current) return absl::OkStatus();
  if (directory) {
    ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, path));
    for (const std::string& name : names) {
      if (!IsDataFile(name) && !name.ends_with(".log")) continue;
      if (FileBytes(env, fmt::format("{}/{}", path, name)).value_or(0) == 0) continue;
      return DataLoss("the database {} is corrupt: it contains {}, but its CURRENT file is missing",
                      path, name);
    }
  }
  if (create_if_missing) return absl::OkStatus();
  return NotFound("there is no database in {}", path);
}

// Syncs the write-ahead log before RocksDB reads it. If the last process died before its sync, the
// newest records are visible, but a power loss could still erase them after recovery has used them.
absl::Status SyncWhatRecoveryReads(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, path));
  for (const std::string& name : names) {
    if (name.ends_with(".log")) RETURN_IF_ERROR(SyncFile(env, fmt::format("{}/{}", path, name)));
  }
  return SyncDirectory(env, path);
}

}  // namespace

std::vector<WriteSet::Change> WriteSet::changes() const {
  std::vector<Change> changes;
  changes.reserve(rows_.size());
  std::string_view rest = bytes_;
  for (const Row& row : rows_) {
    Change change{.key = rest.substr(0, row.key_bytes), .value = std::nullopt};
    const std::string_view second = rest.substr(row.key_bytes, row.rest_bytes);
    if (row.kind == Kind::kPut) change.value = second;
    if (row.kind == Kind::kDeleteRange) change.upper = second;
    changes.push_back(change);
    rest.remove_prefix(row.key_bytes + row.rest_bytes);
  }
  return changes;
}

absl::StatusOr<std::vector<ExpectedFile>> ListExpectedFiles(rocksdb::Env* env,
                                                            const std::string& path,
                                                            const std::vector<std::string>& names) {
  const auto has = [&names](std::string_view name) { return std::ranges::count(names, name) > 0; };
  const bool is_database = has("CURRENT");
  // Checksum CURRENT, MANIFEST and the other metadata files before Open validates them. In the
  // opposite order, corruption between the two steps would become part of the expected checksum.
  std::map<std::string, ExpectedFile> described;
  for (const std::string& name : names) {
    if (is_database && IsDataFile(name)) continue;
    ASSIGN_OR_RETURN(described[name], MeasureFile(env, path, name));
  }
  if (is_database) {
    OpenDatabase copy(
        env, path, {.write_ahead_log = false, .read_only = true, .on_background_error = nullptr});
    const rocksdb::Status status = Open(copy);
    if (!status.ok()) return DescribeOpenFailure(env, path, status);
    for (const ExpectedFile& file : copy.LiveFiles()) {
      RETURN_IF_ERROR(CheckFileSize(env, path, file));
      described[file.name] = file;
    }
  }
  std::vector<ExpectedFile> files;
  for (const std::string& name : names) {
    if (!described.contains(name)) {
      // The MANIFEST doesn't list this file. That is normal in a closed database, which may have
      // obsolete files, but means corruption in a checkpoint. Only the former has an IDENTITY file.
      if (!has("IDENTITY")) {
        return CorruptFile("the MANIFEST of " + path, "it does not list " + name);
      }
      ASSIGN_OR_RETURN(described[name], MeasureFile(env, path, name));
    }
    files.push_back(described[name]);
  }
  return files;
}

absl::StatusOr<std::unique_ptr<Database>> OpenRocksDatabase(rocksdb::Env* env,
                                                            const std::string& path,
                                                            const DatabaseOptions& options) {
  RETURN_IF_ERROR(CheckPresence(env, path, options.create_if_missing));
  auto open = std::make_shared<OpenDatabase>(env, path, options);
  if (!options.read_only) {
    RETURN_IF_ERROR(CreateDirectory(env, path));
    RETURN_IF_ERROR(SyncWhatRecoveryReads(env, path));
    RETURN_IF_ERROR(open->ledger->Inherit());
  }
  const rocksdb::Status status = Open(*open);
  if (!status.ok()) return DescribeOpenFailure(env, path, status);
  return std::make_unique<RocksDatabase>(std::move(open), env);
}

}  // namespace kv
