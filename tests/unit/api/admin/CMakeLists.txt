kv_test(admin_test LABEL unit SRCS admin_server_test.cc DEPS kv_api_admin)
