kv_test(repository_test LABEL unit SRCS repository_test.cc sealing_test.cc succession_test.cc retrier_test.cc
  DEPS kv_storage_backup kv_fault_disk)
