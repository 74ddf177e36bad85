# HTTP/1, HTTP/2 and gRPC for all ports. It knows neither services nor a store.
kv_module(net_http
  SRCS call.cc call_session.cc client_memory.cc connection.cc flood_guard.cc grpc_wire.cc http1_parser.cc
       http1_session.cc http2_endpoint.cc http2_request_check.cc http2_session.cc listen_url.cc loop.cc plain_http.cc
       server.cc socket.cc trace_parent.cc websocket.cc
  DEPS kv_net_tls kv_base kv_base_runtime kv_proto kv_storage kv_x509 Boost::headers nlohmann_json::nlohmann_json
       OpenSSL::Crypto PkgConfig::nghttp2 spdlog::spdlog ZLIB::ZLIB)
