#include "storage/db/rocks_options.h"

#include <rocksdb/cache.h>
#include <rocksdb/env.h>
#include <rocksdb/file_checksum.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/slice_transform.h>
#include <rocksdb/utilities/table_properties_collectors.h>

#include <algorithm>
#include <cstdarg>

#include "base/descriptors.h"
#include "storage/db/long_keys.h"
#include "storage/db/memtable_order.h"

namespace kv {
namespace {

// RocksDB's min_blob_size. It is just above the largest key record with an inline value, which has
// kOutOfLineBytesMin plus 64 bytes for its other fields. Key records (table `k`) must stay out of
// blob files, because one live record would keep a whole file of deleted values on disk.
constexpr uint64_t kBlobBytesMin = 1024 + 64;
constexpr int kOpenFilesMax = 512;
// Each start adds a MANIFEST, which keeps its preallocated space after a crash.
constexpr size_t kManifestPreallocationBytes = size_t{64} << 10;
// The number of level-0 files that triggers a compaction of the state.
constexpr int kLevel0FilesTrigger = 24;
// An SST file is marked for compaction if any window of this many rows is half tombstones.
constexpr size_t kDeletionWindow = 8192;

// Disables RocksDB's info LOG. On a full disk RocksDB keeps writing to LOG after an error, which
// aborts the RocksDB builds of Linux distributions. Errors that matter are returned to the caller.
class NoLog : public rocksdb::Logger {
 public:
  NoLog() : Logger(rocksdb::InfoLogLevel::FATAL_LEVEL) {}
  void Logv(const char*, va_list) override {}
};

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

}  // namespace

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

}  // namespace kv
