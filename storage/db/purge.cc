#include "storage/db/purge.h"

#include <algorithm>
#include <set>

#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// One step garbage-collects at least one blob file, and more up to this total size.
constexpr uint64_t kBlobBytesPerStepMax = uint64_t{128} << 20;

PurgeStep AwaitsCompactions() { return {.awaited = "RocksDB compactions"}; }

// DiskSpace::spare is the free space minus the used space. A copy lowers the first and raises the
// second, so it needs twice its size in `spare_bytes`.
absl::Status CheckRoomToCopy(uint64_t bytes, uint64_t spare_bytes) {
  if (2 * bytes < spare_bytes) return absl::OkStatus();
  return ResourceExhausted(
      "not enough disk space to rewrite the files: free space must exceed kvd's disk usage by {} "
      "MiB; expand the disk, or delete other files on it",
      (2 * bytes >> 20) + 1);
}

class RocksPurge final : public PurgePass {
 public:
  explicit RocksPurge(RocksPurgeOptions config)
      : config_(std::move(config)), db_(config_.db), sequence_(db_.GetLatestSequenceNumber()) {}

  absl::StatusOr<PurgeStep> Step(uint64_t spare_bytes) override {
    spare_bytes_ = spare_bytes;
    return (this->*phase_)();
  }

 private:
  using Result = absl::StatusOr<PurgeStep>;
  using Table = rocksdb::LiveFileMetaData;

  Result Enter(Result (RocksPurge::*phase)()) {
    phase_ = phase;
    return (this->*phase_)();
  }

  Result Flush() {
    RETURN_IF_ERROR(CheckRoomToCopy(0, spare_bytes_));
    RETURN_IF_ERROR(config_.convert(db_.Flush(rocksdb::FlushOptions(), config_.families)));
    return Enter(&RocksPurge::AwaitOldReaders);
  }

  // Waits for older snapshots and running compactions to end, because a compaction keeps every row
  // that a snapshot could see when the compaction began.
  Result AwaitOldReaders() {
    const uint64_t oldest = Property(rocksdb::DB::Properties::kOldestSnapshotSequence);
    if (oldest != 0 && oldest < sequence_) return PurgeStep{.awaited = "a long read or download"};
    if (IsCompacting()) return AwaitsCompactions();
    if (const auto blobs = Blobs(); !blobs.empty()) last_old_blob_ = blobs.back().blob_file_number;
    sequence_ = db_.GetLatestSequenceNumber();
    return Enter(&RocksPurge::CompactDown);
  }

  // Compacts until every SST file with old rows is in the deepest level that has files, so that
  // each tombstone meets the rows that it deletes.
  Result CompactDown() {
    if (IsCompacting()) return AwaitsCompactions();
    const std::vector<Table> tables = Tables();
    for (const Table& table : tables) {
      const auto is_below = [&table](const Table& other) {
        return other.level > table.level && other.column_family_name == table.column_family_name;
      };
      if (table.smallest_seqno > sequence_) continue;
      if (table.level > 0 && std::ranges::none_of(tables, is_below)) continue;
      RETURN_IF_ERROR(CheckRoomToCopy(table.size, spare_bytes_));
      RETURN_IF_ERROR(config_.start_compaction(FamilyOf(table)));
      return AwaitsCompactions();
    }
    // Collect the tables to rewrite. Skip those whose sequence numbers are all 0, because they have
    // only one version of each key and no tombstones.
    for (const Table& table : tables) {
      if (table.smallest_seqno <= sequence_ && table.largest_seqno != 0) {
        files_.insert(table.relative_filename);
      }
    }
    return Enter(&RocksPurge::RewriteTables);
  }

  Result RewriteTables() {
    std::vector<Table> tables = Tables();
    std::erase_if(tables, [&](const Table& t) { return !files_.contains(t.relative_filename); });
    if (tables.empty()) return Enter(&RocksPurge::CollectBlobs);
    uint64_t bytes_left = 0;
    for (const Table& table : tables) bytes_left += table.size;
    RETURN_IF_ERROR(CheckRoomToCopy(tables.front().size, spare_bytes_));
    return Rewrite(tables.front(), bytes_left);
  }

  // Rewrites the oldest blob files. RocksDB's garbage collection selects files only by an age
  // cutoff, so this sets the cutoff to the fraction of files that one step should cover.
  Result CollectBlobs() {
    std::vector<rocksdb::BlobMetaData> blobs = Blobs();
    const auto total_files = static_cast<double>(blobs.size());
    // Leave out the newest files as long as they postdate the pass or have no garbage.
    while (!blobs.empty() && (blobs.back().blob_file_number > last_old_blob_ ||
                              blobs.back().garbage_blob_count == 0)) {
      blobs.pop_back();
    }
    if (blobs.empty()) return Enter(&RocksPurge::ListFiles);
    uint64_t bytes_left = 0;
    uint64_t step_bytes = 0;
    double step_files = 0;
    for (const rocksdb::BlobMetaData& blob : blobs) {
      bytes_left += blob.blob_file_size;
      if (step_files > 0 && bytes_left > std::min(kBlobBytesPerStepMax, spare_bytes_ / 4)) continue;
      step_bytes = bytes_left;
      ++step_files;
    }
    const std::vector<Table> tables = Tables();
    // Blobs are collected during compactions, so find an SST file that uses the oldest blob file.
    const auto table =
        std::ranges::find(tables, blobs.front().blob_file_number, &Table::oldest_blob_file_number);
    if (table == tables.end() || table->being_compacted) return AwaitsCompactions();
    RETURN_IF_ERROR(CheckRoomToCopy(step_bytes + table->size, spare_bytes_));
    // Add 0.5 because RocksDB rounds down when it converts the fraction back to a number of files.
    RETURN_IF_ERROR(
        config_.convert(SetBlobGcCutoff(db_, std::min((step_files + 0.5) / total_files, 1.0))));
    Result step = Rewrite(*table, bytes_left);
    RETURN_IF_ERROR(config_.convert(SetBlobGcCutoff(db_, 0)));
    return step;
  }

  // Lists the replaced files for AwaitDeletions to wait on. RocksDB deletes them in the background,
  // once their last reader has finished.
  Result ListFiles() {
    if (config_.write_ahead_log) {
      RETURN_IF_ERROR(config_.convert(DeleteObsoleteFiles(db_)));  // Finds unused WAL files.
    }
    ASSIGN_OR_RETURN(files_, ReplacedFiles());
    return Enter(&RocksPurge::AwaitDeletions);
  }
  Result AwaitDeletions() {
    ASSIGN_OR_RETURN(const std::set<std::string> replaced, ReplacedFiles());
    std::erase_if(files_, [&](const std::string& name) { return !replaced.contains(name); });
    if (!files_.empty()) return PurgeStep{.awaited = "the readers of " + *files_.begin()};
    RETURN_IF_ERROR(SyncDirectory(db_.GetEnv(), db_.GetName()));
    return PurgeStep{.done = true};
  }

  // Returns the files on disk that are not live, including those that are still being written.
  absl::StatusOr<std::set<std::string>> ReplacedFiles() const {
    ASSIGN_OR_RETURN(const auto names, ListDirectory(db_.GetEnv(), db_.GetName()));
    std::set<uint64_t> live;
    for (const Table& table : Tables()) live.insert(table.file_number);
    for (const rocksdb::BlobMetaData& blob : Blobs()) live.insert(blob.blob_file_number);
    const uint64_t first_log = Property(rocksdb::DB::Properties::kMinLogNumberToKeep);
    std::set<std::string> replaced;
    for (const std::string& name : names) {
      const uint64_t number = std::strtoull(name.c_str(), nullptr, 10);
      const bool is_log = config_.write_ahead_log && name.ends_with(".log");
      const bool is_obsolete =
          is_log ? number < first_log : IsDataFile(name) && !live.contains(number);
      if (is_obsolete) replaced.insert(name);
    }
    return replaced;
  }

  Result Rewrite(const Table& table, uint64_t bytes_left) {
    rocksdb::CompactionOptions options;
    // Despite its name, this value selects the column family's configured compression.
    options.compression = rocksdb::kDisableCompressionOption;
    const rocksdb::Status status =
        db_.CompactFiles(options, FamilyOf(table), {table.name}, table.level);
    // These two errors mean that an automatic compaction got to the file first.
    if (status.IsAborted() || status.IsInvalidArgument()) return AwaitsCompactions();
    RETURN_IF_ERROR(config_.convert(status));
    return PurgeStep{.bytes_left = bytes_left};
  }

  std::vector<Table> Tables() const {
    std::vector<Table> tables;
    db_.GetLiveFilesMetaData(&tables);
    return tables;
  }
  std::vector<rocksdb::BlobMetaData> Blobs() const {  // The oldest comes first.
    rocksdb::ColumnFamilyMetaData family;
    db_.GetColumnFamilyMetaData(&family);
    return std::move(family.blob_files);
  }
  rocksdb::ColumnFamilyHandle* FamilyOf(const Table& table) const {
    return *std::ranges::find(config_.families, table.column_family_name,
                              &rocksdb::ColumnFamilyHandle::GetName);
  }
  uint64_t Property(const std::string& name) const {
    uint64_t value = 0;
    return db_.GetIntProperty(name, &value) ? value : 0;
  }
  bool IsCompacting() const {
    return Property(rocksdb::DB::Properties::kNumRunningCompactions) > 0;
  }

  const RocksPurgeOptions config_;
  rocksdb::DB& db_;
  Result (RocksPurge::*phase_)() = &RocksPurge::Flush;
  rocksdb::SequenceNumber sequence_;  // The pass covers the rows up to this sequence number.
  uint64_t last_old_blob_ = 0;        // Later blob files have none of the values to remove.
  uint64_t spare_bytes_ = 0;
  std::set<std::string> files_;  // The files that the current phase must get rid of.
};

}  // namespace

rocksdb::Status SetBlobGcCutoff(rocksdb::DB& db, double share) {
  return db.SetOptions({{"enable_blob_garbage_collection", fmt::to_string(share > 0)},
                        {"blob_garbage_collection_age_cutoff", fmt::to_string(share)}});
}

rocksdb::Status DeleteObsoleteFiles(rocksdb::DB& db) {
  // Re-enabling deletions makes RocksDB rescan its directory.
  if (rocksdb::Status status = db.DisableFileDeletions(); !status.ok()) return status;
#if ROCKSDB_MAJOR < 9
  return db.EnableFileDeletions(/*force=*/false);  // A checkpoint may have disabled them too.
#else
  return db.EnableFileDeletions();
#endif
}

std::unique_ptr<PurgePass> NewRocksPurge(RocksPurgeOptions config) {
  return std::make_unique<RocksPurge>(std::move(config));
}

}  // namespace kv
