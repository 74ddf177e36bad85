# The HTTP server of the client port and the admin port. It knows neither services nor a store.
kv_module(http
  SRCS call.cc call_session.cc connection.cc http1_parser.cc http1_session.cc http2_session.cc listen_url.cc
       loop.cc plain_http.cc server.cc socket.cc trace_parent.cc websocket.cc
  DEPS kv_client_memory kv_http2 kv_entry kv_tls kv_base absl::status absl::statusor absl::time absl::any_invocable
       fmt::fmt spdlog::spdlog absl::strings Boost::headers nlohmann_json::nlohmann_json)
kv_module(client_memory SRCS client_memory.cc DEPS absl::core_headers)
# gRPC over HTTP/2, without sockets. The peer port uses it, too.
kv_module(http2
  SRCS flood_guard.cc grpc_wire.cc http2_endpoint.cc http2_request_check.cc
  DEPS kv_base absl::status absl::statusor absl::strings absl::time fmt::fmt spdlog::spdlog
       PkgConfig::nghttp2 ZLIB::ZLIB)
