kv_test(auth_test SRCS passwords_test.cc tokens_test.cc DEPS kv_auth_sim kv_machine_fixture LABELS unit)
