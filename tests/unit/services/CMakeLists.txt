kv_test_library(contract_rows SRCS contract_rows.cc
  DEPS kv_proto absl::status absl::synchronization fmt::fmt gRPC::grpc++)
kv_test_library(lone_member SRCS lone_member.cc
  DEPS kv_services kv_node kv_kv kv_replica kv_storage kv_proto_grpc RocksDB::rocksdb)

add_executable(contract_diff)
kv_test_sources(contract_diff OFF contract_diff.cc)
target_link_libraries(contract_diff PRIVATE kv_contract_rows)
if(NOT KVD_SANITIZE)
  add_dependencies(tests contract_diff)
endif()

kv_test(service_parts_test TIER unit
  SRCS auto_compactor_test.cc snapshot_streams_test.cc member_changes_test.cc
  DEPS kv_lone_member)
kv_test(services_test TIER unit
  SRCS lock_test.cc services_test.cc small_kv_test.cc validate_test.cc watch_test.cc
  DEPS kv_lone_member kv_contract_rows kv_http2_client kv_script)
