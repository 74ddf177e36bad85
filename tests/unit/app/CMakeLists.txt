kv_test(process_test LABEL unit SRCS process_log_test.cc DEPS kv_app)
add_subdirectory(config)
