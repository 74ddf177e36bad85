kv_test(auth_test LABEL unit SRCS jwt_test.cc passwords_test.cc tokens_test.cc
  DEPS kv_api_auth kv_machine_fixture)
