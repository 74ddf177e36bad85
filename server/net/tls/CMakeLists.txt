# TLS for all ports, with OpenSSL.
kv_module(tls
  SRCS context.cc credentials.cc handshaker.cc stream.cc
  DEPS kv_runtime kv_x509 kv_storage kv_base absl::any_invocable spdlog::spdlog)
