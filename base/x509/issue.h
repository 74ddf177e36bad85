// Makes certificates, each with a new P-256 key. They are valid from one hour before the call,
// because the clock of a verifier may be behind.
#pragma once

#include <string>
#include <vector>

#include "absl/time/time.h"
#include "base/x509/certificates.h"

namespace kv::tls {

struct CertificateRequest {
  // A CA signs no other CA. A server's certificate cannot log in, and a client's cannot serve.
  // kAutoTls is self-signed, and has both of these uses.
  enum class Kind { kCa, kServer, kClient, kAutoTls };
  static constexpr size_t kNameBytesMax = 64;  // The limit of RFC 5280.

  Kind kind = Kind::kServer;
  std::string common_name = {};         // UTF-8, at most kNameBytesMax. May be empty.
  std::vector<std::string> hosts = {};  // Host names and IP addresses.
  absl::Time expires = {};
};

// A CA's certificate, with the key that matches it.
struct Signer {
  Owned<X509> certificate;
  Owned<EVP_PKEY> key;
};

// Returns the CA of `certificates` to which `key` belongs. A file has two CAs while one replaces
// the other. Fails with NOT_FOUND if both files are valid, but there is no such CA.
absl::StatusOr<Signer> FindSigner(const File& certificates, const File& key);

struct PemPair {
  std::string certificate, key;
};

// If `signer` is null, the new key signs its own certificate.
absl::StatusOr<PemPair> IssueCertificate(const CertificateRequest& request, const Signer* signer);

struct KeyPair {
  std::string private_key, public_key;  // Both are PEM.
};

// Makes a key of the same type and size as the RSA or EC key in `private_key`.
absl::StatusOr<KeyPair> NewKeyLike(const File& private_key);
// Whether `public_key`, which may be a certificate, belongs to `private_key`. False on any error.
bool IsPublicKeyOf(const File& public_key, const File& private_key);

// Returns the revocation lists of `old` as PEM, with the `revoked` certificates added to the list
// of `signer`, which must have issued them. That list expires with its CA. Lists of other issuers
// than `cas` are dropped. `old` may have no path.
absl::StatusOr<std::string> AddRevocations(const File& old, const Chain& revoked,
                                           const Signer& signer, const Chain& cas);

}  // namespace kv::tls
