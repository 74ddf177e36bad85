# TLS for all ports, with OpenSSL. The client library also uses the first module.
kv_module(certificates SELDOM
  SRCS certificates.cc chain.cc names.cc
  DEPS OpenSSL::SSL absl::status absl::statusor absl::time fmt::fmt)
kv_module(tls SELDOM
  SRCS context.cc credentials.cc handshaker.cc stream.cc
  DEPS kv_certificates kv_peer_key kv_storage kv_url absl::any_invocable spdlog::spdlog)
