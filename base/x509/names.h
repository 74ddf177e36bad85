// Matches a certificate's subject alternative names against hosts and name constraints, following
// Go's crypto/x509. The common name is ignored.
#pragma once

#include <openssl/types.h>

#include <string>
#include <vector>

namespace kv::tls {

bool IsAddress(const std::string& host);  // Whether `host` is an IPv4 or IPv6 address.
// Returns the host names and IP addresses among the subject alternative names.
std::vector<std::string> HostsOf(const X509& certificate);

// Whether the certificate is valid for the host name or IP address. A wildcard matches exactly one
// label, and only the leftmost.
bool IsValidFor(const X509& certificate, const std::string& host);

// Whether the name constraints of `authority` allow all host names, IP addresses, e-mail addresses
// and URIs of `certificate`. A critical constraint on any other kind of name fails the check.
bool PermitsNamesOf(const X509& authority, const X509& certificate);

}  // namespace kv::tls
