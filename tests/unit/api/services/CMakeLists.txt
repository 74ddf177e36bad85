kv_test_library(contract_rows SRCS contract_rows.cc
  DEPS kv_proto absl::status absl::synchronization fmt::fmt gRPC::grpc++)
kv_test_library(lone_member SRCS lone_member.cc
  DEPS kv_api_services kv_ops_monitor kv_member kv_kv kv_replica kv_storage kv_proto_grpc RocksDB::rocksdb)

add_executable(contract_diff contract_diff.cc)
kv_test_settings(contract_diff OFF kv_contract_rows)

kv_test(service_parts_test LABEL unit
  SRCS auto_compactor_test.cc member_changes_test.cc snapshot_streams_test.cc
  DEPS kv_lone_member)
kv_test(services_test LABEL unit
  SRCS lock_test.cc services_test.cc native_kv_test.cc validate_test.cc watch_test.cc
  DEPS kv_lone_member kv_contract_rows kv_http2_client kv_script)
