kv_test(rpc_test LABEL unit SRCS errors_test.cc DEPS kv_api_rpc kv_kv)
