kv_test(storage_test LABEL unit
  SRCS compaction_space_test.cc corruption_test.cc etcd/etcd_files_test.cc fault_disk_test.cc files_test.cc
       log_watermark_test.cc log_store_test.cc
       memtable_order_test.cc pinned_directory_test.cc purge_test.cc rocks_database_test.cc
       snapshot_file_test.cc snapshot_test.cc
  DEPS kv_storage_etcd kv_crash)
kv_test(storage_crash_test LABEL crash LONG
  SRCS etcd/conversion_crash_test.cc log_crash_test.cc state_crash_test.cc DEPS kv_storage_etcd kv_crash)
kv_test(member_crash_test LABEL crash LONG SRCS member_crash_test.cc DEPS kv_replica kv_kv kv_crash)
add_subdirectory(backup)
