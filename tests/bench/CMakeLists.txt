if(KVD_TESTS)
  kv_test(bench_test TIER unit SRCS event_check_test.cc histogram_test.cc)
  if(NOT KVD_SANITIZE)
    kv_python_test(bench_kubernetes e2e kubernetes_test.py)
  endif()
endif()

# The load generator of ./dev bench.
add_executable(kvbench
  kvbench.cc grpc_connection.cc grpc_load.cc kubernetes_load.cc kubernetes_objects.cc)
target_include_directories(kvbench PRIVATE ${PROJECT_SOURCE_DIR})
target_link_libraries(kvbench PRIVATE
  kv_test_flags kv_proto PkgConfig::nghttp2 OpenSSL::SSL CLI11::CLI11 nlohmann_json::nlohmann_json
  absl::strings ZLIB::ZLIB)

# A benchmark of the time to apply a put and to serve a get.
add_executable(kv_machine_bench machine_bench.cc)
target_link_libraries(kv_machine_bench PRIVATE kv_test_flags kv_kv kv_allocator)
if(KVD_TESTS)
  add_dependencies(tests kv_machine_bench)  # Only to notice if it no longer compiles.
  kv_optimize(kv_machine_bench O0)
endif()
