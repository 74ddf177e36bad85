// Issues certificates, each with a new P-256 key and backdated by an hour to allow for clock skew.
#pragma once

#include <string>
#include <vector>

#include "absl/time/time.h"
#include "base/x509/certificates.h"

namespace kv::tls {

struct CertificateRequest {
  // A kCa certificate can sign only leaves, not other CAs. Server and client certificates are only
  // valid in their own role, while a kAutoTls certificate is self-signed and valid in both.
  enum class Kind { kCa, kServer, kClient, kAutoTls };
  static constexpr size_t kNameBytesMax = 64;  // RFC 5280 limits a common name to this length.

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

// Returns the CA in `certificates` that matches `key`. During a CA rotation, `certificates` holds
// two CAs. Fails with NOT_FOUND if both files are valid but no CA matches.
absl::StatusOr<Signer> FindSigner(const File& certificates, const File& key);

struct PemPair {
  std::string certificate, key;
};

// Issues a certificate signed by `signer`, or a self-signed one if `signer` is null.
absl::StatusOr<PemPair> IssueCertificate(const CertificateRequest& request, const Signer* signer);

struct KeyPair {
  std::string private_key, public_key;  // Both are PEM.
};

// Makes a key of the same type and size as the RSA or EC key in `private_key`.
absl::StatusOr<KeyPair> NewKeyLike(const File& private_key);
// Whether `public_key`, which may be a certificate, belongs to `private_key`. False on any error.
bool IsPublicKeyOf(const File& public_key, const File& private_key);

// Adds the certificates in `revoked` to the signer's CRL, and returns all CRLs as PEM. The signer
// must have issued those certificates, and its CRL expires when its own certificate does. `old`
// contains the existing CRLs and may be an empty File; CRLs whose issuer is not in `cas` are
// dropped.
absl::StatusOr<std::string> AddRevocations(const File& old, const Chain& revoked,
                                           const Signer& signer, const Chain& cas);

}  // namespace kv::tls
