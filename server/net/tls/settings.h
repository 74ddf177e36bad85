// The TLS settings of one port. Their names and meanings follow etcd's flags.
#pragma once

#include <string>
#include <vector>

namespace kv::tls {

enum class Version { kTls12, kTls13 };

// Settings that all ports share.
struct Protocol {
  Version min = Version::kTls12;
  Version max = Version::kTls13;
  std::vector<std::string> cipher_suites = {};  // IANA names that replace TLS 1.2's default suites.
  int self_signed_years = 1;
};

// Files are PEM, although a revocation list may also be DER. An empty path means no file.
struct Settings {
  std::string cert_file = {};  // The certificate of the port, followed by its intermediate CAs.
  std::string key_file = {};
  // The certificate for outgoing connections. The default is the port's certificate.
  std::string client_cert_file = {};
  std::string client_key_file = {};
  std::string trusted_ca_file = {};  // If set, every client must present a certificate.
  std::string crl_file = {};
  bool client_cert_auth = false;
  bool auto_tls = false;  // Uses a self-signed certificate, and doesn't verify servers.
  // If one of these lists is not empty, the other end's certificate must match a name in it.
  std::vector<std::string> allowed_common_names = {};
  std::vector<std::string> allowed_hostnames = {};
  std::string secret_file = {};  // Pre-shared keys (base/secret_key.h). Only for the peer port.

  bool has_certificate() const { return auto_tls || !cert_file.empty(); }
};

}  // namespace kv::tls
