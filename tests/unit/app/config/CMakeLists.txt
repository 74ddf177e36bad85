kv_test(config_test LABEL unit SRCS config_test.cc DEPS kv_app_config kv_storage)
