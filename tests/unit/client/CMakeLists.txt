kv_test(client_test LABEL unit
  SRCS arguments_test.cc browse_test.cc import_test.cc lease_keeper_test.cc output_test.cc
       pages_test.cc readable_test.cc rpc_client_test.cc txn_syntax_test.cc watcher_test.cc writes_test.cc
  DEPS kv_kvctl kv_proto_grpc)

# A separate program, because the sanitizers skip those that link kvctl.
kv_test(recovery_plan_test LABEL unit SRCS recovery_script_test.cc DEPS kv_recovery_plan kv_member_cluster kv_script)
