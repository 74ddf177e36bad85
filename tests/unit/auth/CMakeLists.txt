kv_test(auth_test TIER unit SRCS jwt_test.cc passwords_test.cc tokens_test.cc
  DEPS kv_auth kv_machine_fixture)
