foreach(room runtime raft replica kv watch cluster node kube tls auth http peers rpc limits admin
             services config process)
  add_subdirectory(${room})
endforeach()

if(KVD_GRPC)
  kv_module(server SELDOM SRCS server.cc DEPS kv_process kv_peer_sockets)

  add_executable(kvd main.cc)
  target_compile_options(kvd PRIVATE -O1)
  target_link_libraries(kvd PRIVATE kv_flags kv_server kv_allocator)

  # The same program with the failpoints of base/failpoint.h: the files that contain
  # failpoints are compiled again. The program has its own folder, from which an image can be packed.
  if(KVD_TESTS)
    add_executable(kvd_failpoints main.cc node/node.cc node/node_discovery.cc cluster/bootstrap_driver.cc)
    target_compile_definitions(kvd_failpoints PRIVATE KVD_FAILPOINTS=1)
    target_compile_options(kvd_failpoints PRIVATE -O0)
    target_link_libraries(kvd_failpoints PRIVATE kv_flags kv_server kv_allocator)
    set_target_properties(kvd_failpoints PROPERTIES
      OUTPUT_NAME kvd RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/failpoints)
  endif()
endif()
