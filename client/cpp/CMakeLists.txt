set(client_sources client.cc errors.cc lease_keeper.cc leader_watch.cc lock.cc range_reader.cc rpc_client.cc writes.cc
  tls_channel.cc watcher.cc endpoint.cc grpc_lifetime.cc grpc_types.cc rpc_call.cc rpc_errors.cc rpc_state.cc
  rpc_stream.cc)

if(KVD_CLIENT_ONLY OR NOT KVD_SIMULATION)  # A build for tests is not installed.
  include(cmake/library.cmake)
endif()
if(KVD_CLIENT_ONLY)
  return()
endif()

# The same client for the programs of this project, which also use its internal headers.
kv_module(client COLD
  SRCS ${client_sources}
  DEPS kv_x509 kv_base kv_proto gRPC::grpc++ absl::any_invocable absl::status absl::statusor
       absl::strings absl::time)
target_include_directories(kv_client PUBLIC include)
