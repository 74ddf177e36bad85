kv_test(limits_test LABEL unit SRCS throttle_test.cc goaway_timer_test.cc read_scheduler_test.cc DEPS kv_api_limits)
