# The load generator of ./dev bench.
add_executable(kvbench EXCLUDE_FROM_ALL
  kvbench.cc counter_load.cc grpc_connection.cc grpc_load.cc kubernetes_load.cc kubernetes_objects.cc sessions.cc)
target_link_libraries(kvbench PRIVATE
  kv_proto PkgConfig::nghttp2 OpenSSL::SSL CLI11::CLI11 nlohmann_json::nlohmann_json absl::strings ZLIB::ZLIB)
kv_fast_build(kvbench ON)

# A benchmark of the time to apply a put and to serve a get.
add_executable(kv_machine_bench EXCLUDE_FROM_ALL machine_bench.cc)
target_link_libraries(kv_machine_bench PRIVATE kv_kv kv_allocator)
kv_fast_build(kv_machine_bench ON)

# Compares the C++ client library with bare gRPC stubs.
add_executable(library_bench EXCLUDE_FROM_ALL libraries/cpp/library_bench.cc)
target_link_libraries(library_bench PRIVATE kv_flags kv_client kv_proto_grpc)
kv_fast_build(library_bench ON)

if(KVD_TESTS)
  kv_test(bench_test LABEL unit SRCS event_check_test.cc histogram_test.cc)
  set_target_properties(programs kv_machine_bench PROPERTIES EXCLUDE_FROM_ALL OFF)
endif()
