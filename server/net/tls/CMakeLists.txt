# TLS for all ports, with OpenSSL.
kv_module(net_tls
  SRCS context.cc credentials.cc handshaker.cc stream.cc
  DEPS kv_base kv_base_runtime kv_storage kv_x509 OpenSSL::SSL spdlog::spdlog)
