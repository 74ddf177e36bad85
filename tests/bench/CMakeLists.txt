# kvbench, the load generator of ./dev bench, and the test of its histogram.
add_executable(kvbench kvbench.cc grpc_load.cc)
target_include_directories(kvbench PRIVATE ${PROJECT_SOURCE_DIR})
target_link_libraries(kvbench PRIVATE
  kv_test_flags kv_proto PkgConfig::nghttp2 OpenSSL::SSL CLI11::CLI11 nlohmann_json::nlohmann_json)

kv_test(bench_test TIER unit SRCS histogram_test.cc)
