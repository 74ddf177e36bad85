# Builds a member from the modules below. kv_config and kv_node need no sockets, so that
# tests and the simulation can hold many members in one process.
foreach(room runtime raft replica kv watch cluster kube tls auth http peers rpc admin services)
  if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/${room}/CMakeLists.txt)
    add_subdirectory(${room})
  endif()
endforeach()

kv_module(config SELDOM
  SRCS cgroup.cc config.cc config_discovery.cc config_flags.cc config_security.cc config_sources.cc
       config_values.cc
  DEPS kv_base kv_grpc_wire absl::status absl::statusor absl::strings absl::time absl::any_invocable
       fmt::fmt yaml-cpp)

kv_module(node SELDOM
  SRCS lease_parts.cc member_keeper.cc node_membership.cc node_recovery.cc state_check.cc
  ALONE node.cc node_discovery.cc  # kvd_failpoints has its own.
  DEPS kv_cluster kv_replica kv_kv kv_mvcc kv_storage kv_raft absl::status absl::statusor
       absl::time absl::any_invocable fmt::fmt RocksDB::rocksdb)

kv_module(process_log SELDOM
  SRCS process_log.cc
  DEPS kv_config kv_replica absl::time fmt::fmt spdlog::spdlog)

if(KVD_GRPC)
  kv_module(server SELDOM
    SRCS admin_handlers.cc login_sources.cc platform.cc port_security.cc sealer.cc server.cc
    DEPS kv_config kv_process_log kv_node kv_kube kv_peer_sockets kv_services spdlog::spdlog)

  add_executable(kvd main.cc)
  target_compile_options(kvd PRIVATE -O1)
  target_link_libraries(kvd PRIVATE kv_flags kv_server kv_allocator)

  # The same program with the failpoints of base/failpoint.h: the files that contain
  # failpoints are compiled again. The program has its own folder, from which an image can be packed.
  if(KVD_TESTS)
    add_executable(kvd_failpoints main.cc node.cc node_discovery.cc cluster/bootstrap_driver.cc)
    target_compile_definitions(kvd_failpoints PRIVATE KVD_FAILPOINTS=1)
    target_compile_options(kvd_failpoints PRIVATE -O0)
    target_link_libraries(kvd_failpoints PRIVATE kv_flags kv_server kv_allocator)
    set_target_properties(kvd_failpoints PROPERTIES
      OUTPUT_NAME kvd RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/failpoints)
  endif()
endif()
