kv_test(api_client_memory_test SRCS client_memory_test.cc DEPS kv_client_memory_sim LABELS unit)
kv_test(api_http2_server_test SRCS http2_server_test.cc http2_client.cc DEPS kv_rpc kv_replica
        LABELS unit)
kv_test(api_read_turns_test SRCS read_turns_test.cc DEPS kv_edge kv_replica LABELS unit)
if(KVD_GRPC)
  add_library(kv_contract_rows STATIC contract_rows.cc)
  target_include_directories(kv_contract_rows PUBLIC ${PROJECT_SOURCE_DIR})
  target_link_libraries(kv_contract_rows
    PRIVATE kv_test_flags PUBLIC kv_proto absl::status absl::synchronization fmt::fmt gRPC::grpc++)

  add_executable(contract_diff contract_diff.cc)
  target_link_libraries(contract_diff PRIVATE kv_test_flags kv_contract_rows)

  kv_test(api_errors_test SRCS errors_test.cc DEPS kv_services LABELS unit)
  kv_test(api_auto_compactor_test SRCS auto_compactor_test.cc DEPS kv_services LABELS unit)
  kv_test(api_command_turns_test SRCS command_turns_test.cc DEPS kv_services LABELS unit)
  kv_test(api_member_changes_test SRCS member_changes_test.cc DEPS kv_services LABELS unit)
  kv_test(api_validate_test SRCS validate_test.cc DEPS kv_services kv_contract_rows LABELS unit)
  kv_test(api_admin_server_test SRCS admin_server_test.cc DEPS kv_admin LABELS unit)

  add_library(kv_lone_member STATIC lone_member.cc)
  target_include_directories(kv_lone_member PUBLIC ${PROJECT_SOURCE_DIR})
  target_link_libraries(kv_lone_member
    PRIVATE kv_test_flags PUBLIC kv_services kv_node kv_kv kv_replica kv_storage kv_proto_grpc
    RocksDB::rocksdb)
  kv_test(api_services_test SRCS services_test.cc DEPS kv_lone_member kv_contract_rows LABELS unit)
  kv_test(api_backups_test SRCS backups_test.cc DEPS kv_lone_member LABELS unit)
  kv_test(api_lock_test SRCS lock_test.cc DEPS kv_lone_member kv_contract_rows LABELS unit)
  kv_test(api_small_kv_test SRCS small_kv_test.cc DEPS kv_lone_member kv_proto_grpc LABELS unit)
  include(${CMAKE_CURRENT_SOURCE_DIR}/../script.cmake)
  kv_test(api_watch_test SRCS watch_test.cc http2_client.cc
    DEPS kv_lone_member kv_contract_rows kv_script LABELS unit)
endif()
