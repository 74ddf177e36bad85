// Certificates, private keys and revocation lists as objects of OpenSSL. Errors name the file.
#pragma once

#include <openssl/types.h>

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace kv::tls {

struct Free {
  void operator()(BIO* object) const;
  void operator()(EVP_PKEY* object) const;
  void operator()(SSL* object) const;
  void operator()(SSL_CTX* object) const;
  void operator()(X509* object) const;
  void operator()(X509_CRL* object) const;
};
template <typename Object>
using Owned = std::unique_ptr<Object, Free>;

// Returns the reason of the first error that OpenSSL has noted on this thread, and clears them all.
std::string TakeError();

struct File {
  std::string path = {};  // Empty: there is no such file.
  std::string content = {};
  friend bool operator==(const File&, const File&) = default;
};
// Reads a regular file. Returns an empty File for an empty path.
absl::StatusOr<File> ReadKeyFile(const std::string& path);
// Replaces the file atomically and durably. Only its owner may read it.
absl::Status WriteKeyFile(const File& file);

// These fail if the file has no such object, or if it ends in the middle of one.
absl::StatusOr<std::vector<Owned<X509>>> ParseCertificates(const File& file);
absl::StatusOr<std::vector<Owned<X509_CRL>>> ParseRevocationLists(const File& file);
absl::StatusOr<Owned<EVP_PKEY>> ParsePrivateKey(const File& file);
absl::StatusOr<Owned<EVP_PKEY>> ParsePublicKey(const File& file);  // Also from a certificate.

std::string CommonName(const X509& certificate);  // Empty if it has none.
bool IsAddress(const std::string& host);          // IPv4 or IPv6, not a host name.
// Whether a subject alternative name matches the host name or IP address.
bool IsValidFor(X509& certificate, const std::string& host);
absl::Time TimeOf(const ASN1_TIME* time);  // The infinite future for null.

// Returns a new private key and a self-signed certificate for `hosts`, as one PEM text.
std::string MakeSelfSigned(const std::vector<std::string>& hosts, int years);

}  // namespace kv::tls
