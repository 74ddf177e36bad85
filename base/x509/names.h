// Compares the subject alternative names of a certificate with hosts and with name constraints, by
// the rules of Go's crypto/x509. The common name never counts.
#pragma once

#include <openssl/types.h>

#include <string>
#include <vector>

namespace kv::tls {

bool IsAddress(const std::string& host);  // Whether `host` is an IPv4 or IPv6 address.
std::vector<std::string> HostsOf(const X509& certificate);  // Its host names and IP addresses.

// Whether a name of the certificate matches the host name or IP address. A wildcard stands for
// exactly one label, the first.
bool IsValidFor(const X509& certificate, const std::string& host);

// Whether the name constraints of `authority` allow all host names, IP addresses, e-mail addresses
// and URIs of `certificate`. A critical constraint on any other kind of name fails the check.
bool PermitsNamesOf(const X509& authority, const X509& certificate);

}  // namespace kv::tls
