kv_module(prepared_logs SRCS prepared_logs.cc DEPS RocksDB::rocksdb)
# RocksDB is linked statically: its thread-local counters cost a call each across a shared library,
# a tenth of every write and read.
kv_module(storage
  SRCS disk_space.cc disk_watch.cc files.cc rocks_database.cc log_store.cc floor.cc snapshot.cc
       snapshot_reader.cc backup.cc restore.cc checked_file.cc file_ledger.cc
  DEPS kv_base kv_entry kv_prepared_logs RocksDB::rocksdb OpenSSL::Crypto absl::status absl::statusor absl::strings fmt::fmt)
# The versioned map over a Database.
kv_module(mvcc
  SRCS keys.cc key_record.cc record_cache.cc counts.cc past.cc values.cc walk.cc batch.cc view.cc live_bytes.cc mvcc.cc
       compactor.cc reclaim.cc new_cluster.cc users.cc key_search.cc lineage.cc
  DEPS kv_storage absl::status absl::statusor fmt::fmt)
add_subdirectory(archive)
add_subdirectory(etcd)
add_subdirectory(objects)
# See the function with this name in base/entry.cc.
set(wrapped_checksum LINKER:--wrap=_ZN7rocksdb6crc32c6ExtendEjPKcm
  LINKER:-u,__wrap__ZN7rocksdb6crc32c6ExtendEjPKcm)
target_link_options(kv_storage PUBLIC ${wrapped_checksum})
