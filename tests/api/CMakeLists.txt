kv_test(client_memory_test TIER unit SRCS client_memory_test.cc DEPS kv_client_memory_sim)
kv_test(http_test TIER unit
  SRCS http1_parser_test.cc http2_server_test.cc read_turns_test.cc http2_client.cc
  DEPS kv_rpc kv_edge kv_replica)
if(NOT KVD_GRPC)
  return()
endif()

kv_test_library(contract_rows SRCS contract_rows.cc
  DEPS kv_proto absl::status absl::synchronization fmt::fmt gRPC::grpc++)
kv_test_library(lone_member SRCS lone_member.cc
  DEPS kv_services kv_node kv_kv kv_replica kv_storage kv_proto_grpc RocksDB::rocksdb)

add_executable(contract_diff)
kv_test_sources(contract_diff OFF contract_diff.cc)
target_link_libraries(contract_diff PRIVATE kv_contract_rows)

kv_test(service_parts_test TIER unit
  SRCS admin_server_test.cc auto_compactor_test.cc backups_test.cc command_turns_test.cc errors_test.cc
       member_changes_test.cc
  DEPS kv_lone_member)
kv_test(services_test TIER unit
  SRCS lock_test.cc services_test.cc small_kv_test.cc validate_test.cc watch_test.cc http2_client.cc
  DEPS kv_lone_member kv_contract_rows kv_script)
