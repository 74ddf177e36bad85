kv_test(node_test LABEL unit
  SRCS discovery_test.cc node_test.cc relocation_test.cc repair/recheck_test.cc start_plan_test.cc
  DEPS kv_member kv_ops_backup kv_ops_migration kv_fault_disk)
kv_test(node_crash_test LABEL crash
  SRCS begin_anew_crash_test.cc force_crash_test.cc give_up_crash_test.cc restore_crash_test.cc
  DEPS kv_member kv_storage_etcd kv_crash)
add_subdirectory(cluster)
add_subdirectory(kube)
