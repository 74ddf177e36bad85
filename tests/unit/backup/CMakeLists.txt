kv_test(archive_test TIER unit SRCS repository_test.cc sealing_test.cc DEPS kv_archive kv_fault_disk)
