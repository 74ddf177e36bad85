kv_module(entry SRCS entry.cc DEPS PkgConfig::isal)
kv_module(base SELDOM
  SRCS member_list.cc secret_key.cc sha256.cc socket_address.cc text.cc url.cc
  DEPS OpenSSL::Crypto absl::status absl::statusor absl::strings absl::time fmt::fmt)
kv_module(command_line SELDOM SRCS command_line.cc DEPS CLI11::CLI11 absl::strings fmt::fmt)
kv_module(http_client SELDOM
  SRCS http_client.cc
  DEPS PkgConfig::curl absl::status absl::statusor absl::strings absl::time fmt::fmt)
kv_module(x509 SELDOM
  SRCS x509/certificates.cc x509/chain.cc x509/names.cc
  DEPS kv_base OpenSSL::SSL absl::strings absl::time)
