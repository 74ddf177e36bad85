#include "server/net/tls/context.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "base/x509/names.h"
#include "server/net/tls/stream.h"

namespace kv::tls {
namespace {

int NumberOf(Version version) {
  return version == Version::kTls12 ? TLS1_2_VERSION : TLS1_3_VERSION;
}

// Converts IANA cipher suite names to an OpenSSL cipher list for TLS 1.2.
absl::StatusOr<std::string> CipherList(const std::vector<std::string>& suites) {
  std::string list;
  for (const std::string& suite : suites) {
    // Accept Go's (and etcd's) names for the ChaCha20 suites, which omit "_SHA256".
    const std::string standard = suite.ends_with("POLY1305") ? suite + "_SHA256" : suite;
    const std::string name = OPENSSL_cipher_name(standard.c_str());
    if (name == "(NONE)") {
      return InvalidArgument(
          "--cipher-suites: unknown cipher suite {}; run \"openssl ciphers -stdname\" to list the "
          "valid names",
          suite);
    }
    // Skip TLS 1.3 suites (named "TLS_..."), which are not configurable.
    if (!name.starts_with("TLS_")) list += name + ":";
  }
  return list.empty() ? "ECDHE+AESGCM:ECDHE+CHACHA20" : list + "!aNULL:!eNULL";
}

absl::StatusOr<Owned<SSL_CTX>> NewSslContext(const Protocol& protocol, bool has_keys) {
  ASSIGN_OR_RETURN(const std::string ciphers, CipherList(protocol.cipher_suites));
  Owned<SSL_CTX> owner(SSL_CTX_new(TLS_method()));
  SSL_CTX* const ctx = owner.get();
  if (ctx == nullptr || SSL_CTX_set_cipher_list(ctx, ciphers.c_str()) != 1) {
    return InvalidArgument("cannot use the cipher suites {}: {}", ciphers, TakeError());
  }
  SSL_CTX_set_min_proto_version(ctx, NumberOf(protocol.min));
  SSL_CTX_set_max_proto_version(ctx, NumberOf(has_keys ? Version::kTls13 : protocol.max));
  // The pre-shared keys work only with SHA-256, so override OpenSSL's preference for SHA-384.
  if (has_keys) SSL_CTX_set_ciphersuites(ctx, "TLS_AES_128_GCM_SHA256");
  // Allow only elliptic curves. With finite-field groups, an attacker could make each handshake 100
  // times as expensive.
  SSL_CTX_ctrl(ctx, SSL_CTRL_SET_GROUPS_LIST, 0, std::string("X25519:P-256:P-384:P-521").data());
  SSL_CTX_set_options(ctx, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
  SSL_CTX_clear_options(ctx, SSL_OP_ALLOW_NO_DHE_KEX);
  SSL_CTX_set_num_tickets(ctx, 0);
  SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
  SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
  Stream::SetCallbacks(ctx);
  return owner;
}

}  // namespace

absl::StatusOr<std::shared_ptr<const Context>> Context::Make(const Settings& settings,
                                                             const Protocol& protocol,
                                                             const Files& files) {
  std::shared_ptr<Context> context(new Context(settings));
  if (!files.secret.path.empty()) {
    absl::StatusOr<std::vector<SecretKey>> keys = ParsePeerSecret(files.secret.content);
    if (!keys.ok()) {
      return MakeStatus(keys.status().code(), "{}: {}", files.secret.path, Message(keys.status()));
    }
    context->keys_ = *std::move(keys);
  }
  ASSIGN_OR_RETURN(context->server_ctx_, NewSslContext(protocol, !context->keys_.empty()));
  ASSIGN_OR_RETURN(context->client_ctx_, NewSslContext(protocol, !context->keys_.empty()));
  RETURN_IF_ERROR(context->SetCertificate(context->server_ctx(), files.cert, files.key));
  if (files.client_cert.path.empty()) {
    RETURN_IF_ERROR(context->SetCertificate(context->client_ctx(), files.cert, files.key));
  } else {
    RETURN_IF_ERROR(
        context->SetCertificate(context->client_ctx(), files.client_cert, files.client_key));
  }
  RETURN_IF_ERROR(context->SetTrustedCas(files.trusted_ca));
  if (!files.crl.path.empty()) {
    ASSIGN_OR_RETURN(context->revocation_lists_, ParseRevocationLists(files.crl));
  }
  return context;
}

absl::Status Context::SetCertificate(SSL_CTX* ctx, const File& cert, const File& key) {
  if (cert.path.empty()) return absl::OkStatus();
  ASSIGN_OR_RETURN(const Chain chain, UseCertificate(*ctx, cert, key));
  certificates_expire_ = std::min(certificates_expire_, ExpiryOf(chain));
  return absl::OkStatus();
}

absl::Status Context::SetTrustedCas(const File& trusted_ca) {
  if (!trusted_ca.path.empty()) {
    ASSIGN_OR_RETURN(authorities_, ParseCertificates(trusted_ca));
  }
  // Advertise the trusted CAs, so that a client can choose among its certificates.
  for (const Owned<X509>& each : authorities_) SSL_CTX_add_client_CA(server_ctx(), each.get());
  trusted_ = TrustOnly(authorities_);
  // With pre-shared keys, require verification even if no CA is trusted. Otherwise OpenSSL would
  // accept any certificate in place of a pre-shared key.
  if (!trusted_ca.path.empty() || !keys_.empty()) {
    SSL_CTX_set_verify(server_ctx(), SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
    SSL_CTX_set_verify(client_ctx(), SSL_VERIFY_PEER, nullptr);
  } else if (!settings_.auto_tls) {
    trusted_ = TrustSystem();
    SSL_CTX_set_verify(client_ctx(), SSL_VERIFY_PEER, nullptr);
  }
  return absl::OkStatus();
}

const SecretKey* Context::FindKey(std::string_view id) const {
  const auto key = std::ranges::find(keys_, id, &SecretKey::id);
  return key == keys_.end() ? nullptr : &*key;
}

// Searches the CRLs directly, because OpenSSL's check rejects all certificates once a CRL expires.
bool Context::AnyIsRevoked(std::span<const Owned<X509>> certificates) const {
  for (const Owned<X509_CRL>& list : revocation_lists_) {
    for (const Owned<X509>& each : certificates) {
      X509_REVOKED* entry = nullptr;
      if (X509_CRL_get0_by_cert(list.get(), &entry, each.get()) == 1) return true;
    }
  }
  return false;
}

bool Context::AllowsNameOf(X509& certificate) const {
  const std::vector<std::string>& names = settings_.allowed_common_names;
  if (!names.empty()) return std::ranges::count(names, CommonName(certificate)) > 0;
  return settings_.allowed_hostnames.empty() ||
         std::ranges::any_of(settings_.allowed_hostnames, [&certificate](const std::string& host) {
           return IsValidFor(certificate, host);
         });
}

bool Context::MayShareCaWith(const Context& other) const {
  const auto is_root = [](const Owned<X509>& ca) { return X509_self_signed(ca.get(), 0) == 1; };
  // Whether `ca` is an intermediate whose issuer is missing from its file.
  const auto lacks_issuer = [&](const Owned<X509>& ca, const Context& context) {
    return !is_root(ca) && std::ranges::none_of(context.authorities_, [&ca](const auto& issuer) {
      return X509_check_issued(issuer.get(), ca.get()) == X509_V_OK;
    });
  };
  for (const Owned<X509>& own : authorities_) {
    for (const Owned<X509>& theirs : other.authorities_) {
      if (EVP_PKEY_eq(X509_get0_pubkey(own.get()), X509_get0_pubkey(theirs.get())) == 1) {
        return true;
      }
      // An intermediate of unknown origin may descend from the other file's root.
      if ((is_root(own) && lacks_issuer(theirs, other)) ||
          (is_root(theirs) && lacks_issuer(own, *this))) {
        return true;
      }
      if (!is_root(own) && (X509_check_issued(own.get(), theirs.get()) == X509_V_OK ||
                            X509_check_issued(theirs.get(), own.get()) == X509_V_OK)) {
        return true;
      }
    }
  }
  return false;
}

X509* Context::certificate() const { return SSL_CTX_get0_certificate(server_ctx()); }

absl::Time Context::revocation_lists_expire() const {
  absl::Time first = absl::InfiniteFuture();
  for (const Owned<X509_CRL>& list : revocation_lists_) {
    first = std::min(first, TimeOf(X509_CRL_get0_nextUpdate(list.get())));
  }
  return first;
}

}  // namespace kv::tls
