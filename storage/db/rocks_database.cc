// Implements Database (database.h) for RocksDB: writes, flushes, checkpoints and compactions.
#include <rocksdb/cache.h>
#include <rocksdb/db.h>
#include <rocksdb/experimental.h>
#include <rocksdb/perf_context.h>
#include <rocksdb/utilities/checkpoint.h>
#include <rocksdb/write_batch.h>
#if __has_include(<rocksdb/advanced_cache.h>)  // Since RocksDB 8, this header defines Cache.
#include <rocksdb/advanced_cache.h>
#endif

#include <algorithm>
#include <map>

#include "base/check.h"
#include "base/status.h"
#include "storage/db/database.h"
#include "storage/db/open_checks.h"
#include "storage/db/open_database.h"
#include "storage/db/purge.h"
#include "storage/db/rocks_scrub.h"
#include "storage/db/rocks_view.h"
#include "storage/db/small_files.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// Each start adds a WAL file, which keeps its prefilled space after a crash. So the log is flushed
// once it has this many.
constexpr std::ptrdiff_t kWalFilesForFlush = 8;
// The memory of a write batch up to this size is kept for the next write.
constexpr size_t kReusedBatchBytesMax = size_t{8} << 20;
// CompactForReads compacts only if there are at least this many level-0 files, and if there has
// been one seek for every kBytesPerSeek bytes of data. By then the seeks have cost more than the
// compaction will. LevelDB's `allowed_seeks` works the same way.
constexpr size_t kLevel0FilesForReads = 4;
constexpr uint64_t kBytesPerSeek = 512;
constexpr uint64_t kRowsForFlushMin = 4096;  // FlushForReads doesn't create smaller files.
// Each flush adds a history file, and only small ones are merged. So FlushForReads stops here.
constexpr size_t kHistoryFilesForFlushMax = 32;
// A compaction holds about a dozen copies of each input file's longest keys, so writing a key of
// this size lowers the level-0 compaction trigger until the database is closed.
constexpr size_t kHugeKeyBytes = size_t{256} << 10;
// The least room that SetCacheSize leaves. Each shard must fit a file's filter, or it never grows.
constexpr size_t kCacheGrowthBytesMin = size_t{8} << 20;
// After running out of space, compactions pause for this many calls of RetryCompactions. The pause
// doubles while they keep failing.
constexpr int kPauseCallsMin = 2;
constexpr int kPauseCallsMax = 64;

// The number of filters and indexes that this thread has read from files.
uint64_t MetadataReads() {
  const rocksdb::PerfContext& counts = *rocksdb::get_perf_context();
  return counts.filter_block_read_count + counts.index_block_read_count;
}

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

  std::shared_ptr<const DatabaseView> View() const override { return NewRocksView(open_); }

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
    if (!write_ahead_log_) open_->AwaitRoomToFlush(bytes);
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
    RETURN_IF_ERROR(CreateDirectories(env_, ParentDirectory(path)));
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
    RETURN_IF_ERROR(copy->ConvertStatus(OpenFamilies(*copy), "open"));
    return NewRocksView(std::move(copy));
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
    RETURN_IF_ERROR(DeleteCompactedFiles());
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
    return NewRocksScrub(open_, env_);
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

  size_t SetCacheSize(CacheSize size) override {
    const size_t limit = CacheBytes(open_->configured.block_cache_bytes, size);
    const size_t capacity =
        std::min(limit, open_->cache->GetUsage() + std::max(limit / 4, kCacheGrowthBytesMin));
    open_->cache->SetCapacity(capacity);
    return limit - capacity;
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

  // Deletes the input files that a compaction has left behind. Lists the directory only if the live
  // files have changed since it was last found clean.
  absl::Status DeleteCompactedFiles() {
    const uint64_t live_bytes = Property(rocksdb::DB::Properties::kLiveSstFilesSize);
    if (live_bytes == live_bytes_when_clean_ || !CanCompact() ||
        Property(rocksdb::DB::Properties::kNumImmutableMemTable) > 0) {
      return absl::OkStatus();
    }
    if (open_->HasTemporaryTables()) {
      return open_->ConvertStatus(DeleteObsoleteFiles(*open_->db), "compact");
    }
    live_bytes_when_clean_ = live_bytes;
    return absl::OkStatus();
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
  uint64_t live_bytes_when_clean_ = 0;  // See DeleteCompactedFiles.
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

}  // namespace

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
    const rocksdb::Status status = OpenFamilies(copy);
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
  const rocksdb::Status status = OpenFamilies(*open);
  if (!status.ok()) return DescribeOpenFailure(env, path, status);
  return std::make_unique<RocksDatabase>(std::move(open), env);
}

}  // namespace kv
