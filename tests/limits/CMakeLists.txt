kv_test(limits_test TIER unit SRCS command_turns_test.cc read_turns_test.cc DEPS kv_limits)
