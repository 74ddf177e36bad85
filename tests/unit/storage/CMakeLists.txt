kv_module(fault_disk SRCS ../../support/fault_disk.cc DEPS kv_prepared_logs RocksDB::rocksdb fmt::fmt)
kv_test_library(crash LONG SRCS ../../support/crash.cc DEPS kv_fault_disk kv_allocator Catch2::Catch2)

kv_test(storage_test TIER unit
  SRCS snapshot_file_test.cc etcd_files_test.cc fault_disk_test.cc files_test.cc floor_test.cc log_store_test.cc
       rocks_database_test.cc damage_test.cc snapshot_test.cc
  DEPS kv_etcd_files kv_crash)
kv_test(storage_crash_test TIER crash LONG
  SRCS log_crash_test.cc state_crash_test.cc DEPS kv_storage kv_crash)
kv_test(member_crash_test TIER crash LONG SRCS member_crash_test.cc DEPS kv_replica kv_kv kv_crash)
