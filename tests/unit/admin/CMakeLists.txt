kv_test(admin_test TIER unit SRCS admin_server_test.cc DEPS kv_admin)
