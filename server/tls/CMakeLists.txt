# TLS for all ports, with OpenSSL.
kv_module(tls SELDOM
  SRCS certificates.cc context.cc credentials.cc handshaker.cc stream.cc
  DEPS kv_peer_key kv_storage kv_url OpenSSL::SSL absl::status absl::statusor absl::time absl::any_invocable
       fmt::fmt spdlog::spdlog)
