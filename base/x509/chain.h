// Certificate chain verification for kvd and kvctl.
//
// The rules are those of Go's crypto/x509, because users bring certificates that they originally
// made for etcd. server/net/tls/README.md lists how OpenSSL's own verification differs. Revocation
// is not checked here. All functions are thread-safe.
#pragma once

#include <openssl/types.h>

#include <optional>
#include <string>
#include <string_view>

#include "absl/time/time.h"
#include "base/x509/certificates.h"

namespace kv::tls {

// The reason why a certificate was rejected, if any.
struct CertificateError {
  // OpenSSL's X509_V_ERR_… code, or 0 if there is no error. It selects the TLS alert.
  int code = 0;
  bool in_ca = false;  // Whether the error is in a CA of the chain rather than in the leaf.

  explicit operator bool() const { return code != 0; }
  // Returns an error message that refers to the certificate by the given phrase, such as "its
  // certificate". The message never includes text from the untrusted chain.
  std::string Describe(std::string_view certificate) const;
};

struct Requirements {
  enum class Role { kServer, kClient };
  Role role = Role::kServer;           // The role of the certificate's holder.
  std::optional<absl::Time> now = {};  // If not set, the validity dates are not checked.
  std::string host = {};               // If not empty, the certificate must be valid for this host.
};

struct Verification {
  CertificateError fault = {};
  Chain path = {};  // The path from the leaf to a trusted certificate, or empty on failure.
};

// Returns a store that trusts exactly these certificates, even if they are intermediates or leaves.
Owned<X509_STORE> TrustOnly(const Chain& certificates);
// Returns a store that trusts the system's CAs. It honors SSL_CERT_FILE and SSL_CERT_DIR.
Owned<X509_STORE> TrustSystem();
// Whether `trusted` contains this very certificate.
bool IsTrusted(X509_STORE& trusted, X509& certificate);

// Succeeds if there is a valid path from the first certificate in `presented` to a trusted one. The
// other presented certificates may be in any order. To bound the cost, it checks at most 100
// signatures, and uses a presented certificate's key only after verifying that the certificate is a
// valid CA that chains to a trusted one.
Verification Verify(X509_STORE& trusted, const Chain& presented, const Requirements& requirements);
// Runs the checks of Verify that don't involve other certificates.
CertificateError VerifyAlone(X509& certificate, const Requirements& requirements);

}  // namespace kv::tls
