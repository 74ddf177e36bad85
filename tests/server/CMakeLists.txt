kv_test(server_test TIER unit
  SRCS config_test.cc discovery_test.cc node_test.cc process_log_test.cc
  DEPS kv_node kv_process_log kv_fault_disk)
kv_test(server_crash_test TIER crash
  SRCS begin_anew_crash_test.cc force_crash_test.cc restore_crash_test.cc DEPS kv_node kv_crash)
