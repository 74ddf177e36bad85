# The server for gRPC's interoperability tests. Only `./dev test transport` builds it.

# kv_protos reads these two variables.
set(gen ${PROJECT_BINARY_DIR}/gen/tests/system/transport)
set(all_protos test_service.proto)
file(MAKE_DIRECTORY ${gen})
kv_protos(test_service_messages COLD PROTOS test_service DEPS protobuf::libprotobuf)

add_executable(grpc_test_server EXCLUDE_FROM_ALL grpc_test_server.cc)
target_link_libraries(grpc_test_server PRIVATE kv_api_rpc kv_test_service_messages absl::strings)
kv_fast_build(grpc_test_server ON)
