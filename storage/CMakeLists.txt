kv_module(wal_prefill SRCS disk/wal_prefill.cc DEPS RocksDB::rocksdb)
kv_module(storage
  SRCS db/compaction_space.cc db/empty_ranges.cc db/file_ledger.cc db/long_keys.cc db/memtable_order.cc db/open_checks.cc
       db/open_database.cc db/purge.cc db/rocks_database.cc db/rocks_options.cc db/rocks_scrub.cc db/rocks_view.cc
       db/scan_cache.cc db/small_files.cc disk/checked_file.cc disk/disk_error.cc disk/disk_space.cc disk/disk_watch.cc
       disk/files.cc disk/pinned_directory.cc log/log_watermark.cc log/log_store.cc snapshot/restore.cc
       snapshot/snapshot.cc snapshot/snapshot_file.cc
  DEPS kv_base kv_entry kv_wal_prefill RocksDB::rocksdb OpenSSL::Crypto absl::status absl::statusor absl::strings fmt::fmt)
# Compile the module as one unit, so that the small functions of its parts are inlined.
set_target_properties(kv_storage PROPERTIES UNITY_BUILD_BATCH_SIZE 0)
# The versioned map over a Database.
kv_module(mvcc
  SRCS mvcc/batch.cc mvcc/compactor.cc mvcc/counts.cc mvcc/key_iterator.cc mvcc/key_record.cc
       mvcc/key_search.cc mvcc/keys.cc mvcc/lineage.cc mvcc/mvcc.cc
       mvcc/history_reader.cc mvcc/quotas.cc mvcc/read_ahead.cc mvcc/reclaim.cc mvcc/record_cache.cc
       mvcc/restore_record.cc mvcc/users.cc mvcc/values.cc mvcc/view.cc
  DEPS kv_keyed_hash kv_storage absl::hash absl::status absl::statusor fmt::fmt)
add_subdirectory(backup)
add_subdirectory(etcd)
add_subdirectory(objects)
# See the function with this name in base/entry.cc.
set(wrapped_checksum LINKER:--wrap=_ZN7rocksdb6crc32c6ExtendEjPKcm
  LINKER:-u,__wrap__ZN7rocksdb6crc32c6ExtendEjPKcm)
target_link_options(kv_storage PUBLIC ${wrapped_checksum})
