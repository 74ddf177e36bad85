kv_test(auth_test LABEL unit SRCS jwt_test.cc passwords_test.cc tokens_test.cc
  DEPS kv_auth kv_machine_fixture)
