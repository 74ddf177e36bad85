// Verifies the certificates that the other end of a connection presents. kvd and kvctl use it.
//
// The rules are those of Go's crypto/x509, because people bring the certificates that they have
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

// Why a certificate is refused.
struct Fault {
  int code = 0;  // OpenSSL's X509_V_ERR_… code, which selects the TLS alert, or 0 for no fault.
  bool of_ca = false;  // The fault is in a CA of the chain.

  explicit operator bool() const { return code != 0; }
  // Returns a sentence with the given subject, such as "its certificate". Never quotes the chain.
  std::string Describe(std::string_view certificate) const;
};

struct Requirements {
  enum class Role { kServer, kClient };
  Role role = Role::kServer;           // The role of the certificate's holder.
  std::optional<absl::Time> now = {};  // If not set, the validity dates are not checked.
  std::string host = {};               // If not empty, the certificate must be valid for this host.
};

struct Verification {
  Fault fault = {};
  Chain path = {};  // The path from the leaf to a trusted certificate. Empty after a fault.
};

Owned<X509_STORE> TrustOnly(const Chain& certificates);  // Also accepts intermediates and leaves.
Owned<X509_STORE> TrustSystem();                         // Obeys SSL_CERT_FILE and SSL_CERT_DIR.
bool IsTrusted(X509_STORE& trusted, X509& certificate);  // Whether the store has this certificate.

// Succeeds if any path from the first certificate in `shown` to a trusted one is valid. The other
// certificates may have any order. Checks at most 100 signatures. It uses the key of a shown
// certificate only after that certificate has proved to be a valid CA below a trusted one.
Verification Verify(X509_STORE& trusted, const Chain& shown, const Requirements& requirements);
// Runs only those checks of Verify that need no other certificate.
Fault VerifyAlone(X509& certificate, const Requirements& requirements);

}  // namespace kv::tls
