kv_test(config_test SRCS config_test.cc DEPS kv_config LABELS unit)
kv_test(process_log_test SRCS process_log_test.cc DEPS kv_process_log LABELS unit)
kv_test(node_test SRCS node_test.cc DEPS kv_node LABELS unit)
kv_test(restore_crash_test SRCS restore_crash_test.cc
  DEPS kv_node kv_crash LABELS crash)
kv_test(discovery_test SRCS discovery_test.cc DEPS kv_node kv_fault_disk LABELS unit)
kv_test(begin_anew_crash_test SRCS begin_anew_crash_test.cc
  DEPS kv_node kv_crash LABELS crash)
kv_test(force_crash_test SRCS force_crash_test.cc
  DEPS kv_node kv_crash LABELS crash)
