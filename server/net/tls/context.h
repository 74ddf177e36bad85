// A snapshot of one port's certificates, keys and TLS settings. Immutable and thread-safe: when a
// file changes, Credentials creates a new Context.
//
// Session resumption is disabled, because a ticket would outlive a revoked certificate or a removed
// key. Early data and renegotiation are disabled too.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/secret_key.h"
#include "base/x509/certificates.h"
#include "base/x509/chain.h"
#include "server/net/tls/settings.h"

namespace kv::tls {

// The contents of the files named in Settings.
struct Files {
  File cert = {};
  File key = {};
  File client_cert = {};
  File client_key = {};
  File trusted_ca = {};
  File crl = {};
  File secret = {};
  friend bool operator==(const Files&, const Files&) = default;
};

class Context {
 public:
  // Fails if a file is invalid, or if a key does not belong to its certificate.
  static absl::StatusOr<std::shared_ptr<const Context>> Make(const Settings& settings,
                                                             const Protocol& protocol,
                                                             const Files& files);

  SSL_CTX* server_ctx() const { return server_ctx_.get(); }
  SSL_CTX* client_ctx() const { return client_ctx_.get(); }

  // The pre-shared keys, in the order that outgoing connections try them.
  const std::vector<SecretKey>& keys() const { return keys_; }
  const SecretKey* FindKey(std::string_view id) const;  // Returns null if the key is unknown.

  // These three are used to verify the other end's certificate chain.
  X509_STORE& trusted() const { return *trusted_; }
  bool AnyIsRevoked(std::span<const Owned<X509>> certificates) const;
  bool AllowsNameOf(X509& certificate) const;

  // Whether a certificate might be trusted by both this context and `other`, because their CAs are
  // equal or related. Where the files leave that open, the result is true.
  bool MayShareCaWith(const Context& other) const;

  X509* certificate() const;  // The port's certificate, or null if it has none.
  // The earliest expiry of the certificates that this process presents, including intermediate CAs.
  absl::Time certificates_expire() const { return certificates_expire_; }
  // The earliest expiry of the revocation lists.
  absl::Time revocation_lists_expire() const;

 private:
  explicit Context(Settings settings) : settings_(std::move(settings)) {}
  absl::Status SetCertificate(SSL_CTX* ctx, const File& cert, const File& key);
  absl::Status SetTrustedCas(const File& trusted_ca);

  const Settings settings_;
  Owned<SSL_CTX> server_ctx_;
  Owned<SSL_CTX> client_ctx_;
  Chain authorities_;  // The certificates of the CA file.
  Owned<X509_STORE> trusted_;
  std::vector<SecretKey> keys_;
  std::vector<Owned<X509_CRL>> revocation_lists_;
  absl::Time certificates_expire_ = absl::InfiniteFuture();
};

}  // namespace kv::tls
