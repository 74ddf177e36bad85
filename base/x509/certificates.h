// Loads certificates, private keys and CRLs into OpenSSL objects. Error messages name the file.
#pragma once

#include <openssl/types.h>

#include <memory>
#include <string>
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
  void operator()(X509_STORE* object) const;
};
template <typename Object>
using Owned = std::unique_ptr<Object, Free>;
using Chain = std::vector<Owned<X509>>;  // Where the order matters, the leaf certificate is first.
Owned<X509> Share(X509& certificate);    // Returns another reference to the same certificate.

// Returns the reason of the first OpenSSL error on this thread, and clears the error queue.
std::string TakeError();

struct File {
  std::string path = {};  // Empty if no file is configured.
  std::string content = {};
  friend bool operator==(const File&, const File&) = default;
};
// Reads a regular file. Returns an empty File for an empty path.
absl::StatusOr<File> ReadKeyFile(const std::string& path);

// These parsers fail if the file is truncated or contains no object of the expected type.
absl::StatusOr<Chain> ParseCertificates(const File& file);
absl::StatusOr<std::vector<Owned<X509_CRL>>> ParseRevocationLists(const File& file);
absl::StatusOr<Owned<EVP_PKEY>> ParsePrivateKey(const File& file);
absl::StatusOr<Owned<EVP_PKEY>> ParsePublicKey(const File& file);  // Also accepts a certificate.

// Installs `cert` and `key` in the TLS context and returns the chain. Fails if the key doesn't
// match the certificate.
absl::StatusOr<Chain> UseCertificate(SSL_CTX& context, const File& cert, const File& key);

std::string CommonName(const X509& certificate);  // Empty if the subject has no common name.
absl::Time TimeOf(const ASN1_TIME* time);         // Returns the infinite future if `time` is null.
absl::Time ExpiryOf(const Chain& chain);          // Returns the earliest expiry time in the chain.

}  // namespace kv::tls
