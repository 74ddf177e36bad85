kv_module(fault_disk SRCS fault_disk.cc DEPS kv_prepared_logs RocksDB::rocksdb fmt::fmt)

add_library(kv_crash STATIC crash.cc)
target_link_libraries(kv_crash PRIVATE kv_test_flags PUBLIC kv_fault_disk kv_allocator Catch2::Catch2)

kv_test(storage_test
  SRCS entry_test.cc fault_disk_test.cc files_test.cc rocks_database_test.cc log_store_test.cc
       floor_test.cc snapshot_test.cc
  DEPS kv_storage kv_fault_disk
  LABELS unit)
kv_test(storage_crash_test LONG
  SRCS log_crash_test.cc state_crash_test.cc
  DEPS kv_storage kv_crash
  LABELS crash)
kv_test(backup_test
  SRCS backup_test.cc
  DEPS kv_storage kv_crash
  LABELS unit)
kv_test(member_crash_test LONG
  SRCS member_crash_test.cc
  DEPS kv_replica kv_kv kv_crash
  LABELS crash)
