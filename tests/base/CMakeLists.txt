kv_test(base_test TIER unit SRCS entry_test.cc DEPS kv_storage)
