kv_test(runtime_test LABEL unit
  SRCS busy_poll_test.cc fair_queue_test.cc poller_test.cc task_test.cc thread_runtime_test.cc
    actor_test.cc
  DEPS kv_base_runtime absl::statusor)
