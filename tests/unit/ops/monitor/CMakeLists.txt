kv_test(monitor_test LABEL unit SRCS activity_test.cc diagnosis_test.cc event_log_test.cc load_recorder_test.cc
  DEPS kv_ops_monitor)
