kv_test(rpc_test TIER unit SRCS errors_test.cc DEPS kv_rpc kv_kv)
