// Compares the subject alternative names of a certificate with hosts and with name constraints, by
// the rules of Go's crypto/x509. The common name never counts.
#pragma once

#include <openssl/types.h>

#include <string>

namespace kv::tls {

bool IsAddress(const std::string& host);  // IPv4 or IPv6, not a host name.

// Whether a name of the certificate matches the host name or IP address. A wildcard stands for
// exactly one label, the first.
bool IsValidFor(const X509& certificate, const std::string& host);

// Whether the name constraints of `authority` allow all host names, IP addresses, e-mail addresses
// and URIs of `certificate`. False if they are critical and restrict another kind of name.
bool PermitsNamesOf(const X509& authority, const X509& certificate);

}  // namespace kv::tls
