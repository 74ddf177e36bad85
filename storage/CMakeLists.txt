kv_module(prepared_logs SRCS disk/prepared_logs.cc DEPS RocksDB::rocksdb)
# RocksDB is linked statically: its thread-local counters cost a call each across a shared library,
# a tenth of every write and read.
kv_module(storage
  SRCS disk/disk_space.cc disk/disk_watch.cc disk/files.cc db/rocks_database.cc log/log_store.cc log/floor.cc snapshot/snapshot.cc
       snapshot/snapshot_reader.cc snapshot/snapshot_file.cc snapshot/restore.cc disk/checked_file.cc db/file_ledger.cc
  DEPS kv_base kv_entry kv_prepared_logs RocksDB::rocksdb OpenSSL::Crypto absl::status absl::statusor absl::strings fmt::fmt)
# The versioned map over a Database.
kv_module(mvcc
  SRCS mvcc/keys.cc mvcc/key_record.cc mvcc/record_cache.cc mvcc/counts.cc mvcc/past.cc mvcc/values.cc mvcc/key_iterator.cc mvcc/batch.cc mvcc/view.cc mvcc/live_bytes.cc mvcc/mvcc.cc
       mvcc/compactor.cc mvcc/reclaim.cc mvcc/new_cluster.cc mvcc/users.cc mvcc/key_search.cc mvcc/lineage.cc
  DEPS kv_storage absl::status absl::statusor fmt::fmt)
add_subdirectory(backup)
add_subdirectory(etcd)
add_subdirectory(objects)
# See the function with this name in base/entry.cc.
set(wrapped_checksum LINKER:--wrap=_ZN7rocksdb6crc32c6ExtendEjPKcm
  LINKER:-u,__wrap__ZN7rocksdb6crc32c6ExtendEjPKcm)
target_link_options(kv_storage PUBLIC ${wrapped_checksum})
