#include "base/x509/issue.h"

#include <openssl/bn.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <array>

#include "base/status.h"
#include "base/x509/names.h"

namespace kv::tls {
namespace {

bool SetRandomSerial(X509* certificate) {
  const std::unique_ptr<BIGNUM, decltype(&BN_free)> serial(BN_new(), BN_free);
  return BN_rand(serial.get(), 127, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1 &&
         BN_to_ASN1_INTEGER(serial.get(), X509_get_serialNumber(certificate)) != nullptr;
}

bool AddToSubject(X509* certificate, const char* field, const std::string& value) {
  const auto* bytes = reinterpret_cast<const unsigned char*>(value.c_str());
  return value.empty() || X509_NAME_add_entry_by_txt(X509_get_subject_name(certificate), field,
                                                     MBSTRING_UTF8, bytes, -1, -1, 0) == 1;
}

// Adds the X.509 extensions for `request.kind`. Key usage and key identifiers are included because
// strict verifiers, such as Python 3.13's, require them.
bool AddExtensions(const CertificateRequest& request, X509* certificate, X509* issuer) {
  using enum CertificateRequest::Kind;
  X509V3_CTX context{};
  X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
  const auto add = [&](int id, const char* value) {
    X509_EXTENSION* extension = X509V3_EXT_conf_nid(nullptr, &context, id, value);
    const bool added = extension != nullptr && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return added;
  };
  std::string names;
  for (const std::string& host : request.hosts) {
    names += IsAddress(host) ? ",IP:" + host.substr(0, host.find('%')) : ",DNS:" + host;
  }
  if (!names.empty() && !add(NID_subject_alt_name, names.substr(1).c_str())) return false;
  if (request.kind == kAutoTls) return add(NID_ext_key_usage, "serverAuth,clientAuth");
  if (!add(NID_subject_key_identifier, "hash")) return false;
  if (request.kind == kCa) {
    return add(NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
           add(NID_key_usage, "critical,keyCertSign,cRLSign");
  }
  return add(NID_basic_constraints, "critical,CA:FALSE") &&
         add(NID_key_usage, "critical,digitalSignature") &&
         add(NID_ext_key_usage, request.kind == kServer ? "serverAuth" : "clientAuth") &&
         add(NID_authority_key_identifier, "keyid,issuer");
}

std::string TakeText(BIO* buffer) {
  std::string text(BIO_ctrl_pending(buffer), '\0');
  BIO_read(buffer, text.data(), static_cast<int>(text.size()));
  return text;
}

}  // namespace

absl::StatusOr<Signer> FindSigner(const File& certificates, const File& key) {
  ASSIGN_OR_RETURN(Chain trusted, ParseCertificates(certificates));
  ASSIGN_OR_RETURN(Owned<EVP_PKEY> parsed, ParsePrivateKey(key));
  for (Owned<X509>& ca : trusted) {
    if (X509_check_ca(ca.get()) == 1 && X509_check_private_key(ca.get(), parsed.get()) == 1) {
      return Signer{std::move(ca), std::move(parsed)};
    }
    TakeError();  // Clear the mismatch from OpenSSL's error queue.
  }
  return NotFound("{} is not the key of a CA in {}", key.path, certificates.path);
}

absl::StatusOr<PemPair> IssueCertificate(const CertificateRequest& request, const Signer* signer) {
  constexpr int kClockSkewSeconds = 3600;
  const Owned<EVP_PKEY> key(EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", "P-256"));
  const Owned<X509> owner(X509_new());
  X509* const certificate = owner.get();
  X509* const issuer = signer == nullptr ? certificate : signer->certificate.get();
  const Owned<BIO> pem(BIO_new(BIO_s_mem())), key_pem(BIO_new(BIO_s_mem()));
  const bool made =
      X509_set_version(certificate, X509_VERSION_3) == 1 && SetRandomSerial(certificate) &&
      X509_gmtime_adj(X509_getm_notBefore(certificate), -kClockSkewSeconds) != nullptr &&
      ASN1_TIME_set(X509_getm_notAfter(certificate), absl::ToTimeT(request.expires)) != nullptr &&
      AddToSubject(certificate, "O", "kvd") &&
      AddToSubject(certificate, "CN", request.common_name) &&
      X509_set_issuer_name(certificate, X509_get_subject_name(issuer)) == 1 &&
      X509_set_pubkey(certificate, key.get()) == 1 && AddExtensions(request, certificate, issuer) &&
      X509_sign(certificate, (signer == nullptr ? key : signer->key).get(), EVP_sha256()) > 0 &&
      PEM_write_bio_X509(pem.get(), certificate) == 1 &&
      PEM_write_bio_PrivateKey(key_pem.get(), key.get(), nullptr, nullptr, 0, nullptr, nullptr) ==
          1;
  if (!made) return absl::UnknownError("OpenSSL cannot create a certificate: " + TakeError());
  return PemPair{TakeText(pem.get()), TakeText(key_pem.get())};
}

absl::StatusOr<KeyPair> NewKeyLike(const File& private_key) {
  ASSIGN_OR_RETURN(const Owned<EVP_PKEY> old, ParsePrivateKey(private_key));
  Owned<EVP_PKEY> key;
  std::array<char, 64> curve{};
  if (EVP_PKEY_is_a(old.get(), "RSA") == 1) {
    const auto bits = static_cast<size_t>(EVP_PKEY_get_bits(old.get()));
    key.reset(EVP_PKEY_Q_keygen(nullptr, nullptr, "RSA", bits));
  } else if (EVP_PKEY_get_group_name(old.get(), curve.data(), curve.size(), nullptr) == 1) {
    key.reset(EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", curve.data()));
  }
  const Owned<BIO> private_pem(BIO_new(BIO_s_mem())), public_pem(BIO_new(BIO_s_mem()));
  const bool made = key != nullptr && private_pem != nullptr && public_pem != nullptr &&
                    PEM_write_bio_PrivateKey(private_pem.get(), key.get(), nullptr, nullptr, 0,
                                             nullptr, nullptr) == 1 &&
                    PEM_write_bio_PUBKEY(public_pem.get(), key.get()) == 1;
  if (!made) {
    return UnknownError("OpenSSL cannot generate a key of the same type as {}: {}",
                        private_key.path, TakeError());
  }
  return KeyPair{TakeText(private_pem.get()), TakeText(public_pem.get())};
}

bool IsPublicKeyOf(const File& public_key, const File& private_key) {
  const auto one = ParsePublicKey(public_key), other = ParsePrivateKey(private_key);
  const bool matches = one.ok() && other.ok() && EVP_PKEY_eq(one->get(), other->get()) == 1;
  TakeError();  // Clear a mismatch from OpenSSL's error queue.
  return matches;
}

absl::StatusOr<std::string> AddRevocations(const File& old, const Chain& revoked,
                                           const Signer& signer, const Chain& cas) {
  std::vector<Owned<X509_CRL>> lists;
  if (!old.path.empty()) {
    ASSIGN_OR_RETURN(lists, ParseRevocationLists(old));
  }
  const X509_NAME* const issuer = X509_get_subject_name(signer.certificate.get());
  const auto is_from = [](const Owned<X509_CRL>& each, const Owned<X509>& ca) {
    return X509_NAME_cmp(X509_CRL_get_issuer(each.get()), X509_get_subject_name(ca.get())) == 0;
  };
  // Drop the CRLs of CAs that are no longer in `cas`. Then find or create the signer's own CRL.
  std::erase_if(lists, [&](const auto& each) {
    return std::ranges::none_of(cas, [&](const auto& ca) { return is_from(each, ca); });
  });
  auto own = std::ranges::find_if(
      lists, [&](const auto& each) { return is_from(each, signer.certificate); });
  if (own == lists.end()) own = lists.emplace(lists.end(), X509_CRL_new());
  X509_CRL* const list = own->get();
  const std::unique_ptr<ASN1_TIME, decltype(&ASN1_TIME_free)> now(X509_gmtime_adj(nullptr, 0),
                                                                  ASN1_TIME_free);
  bool made = X509_CRL_set_issuer_name(list, issuer) == 1 &&
              X509_CRL_set1_lastUpdate(list, now.get()) == 1 &&
              X509_CRL_set1_nextUpdate(list, X509_get0_notAfter(signer.certificate.get())) == 1;
  for (const Owned<X509>& certificate : revoked) {
    X509_REVOKED* entry = nullptr;
    if (!made || X509_CRL_get0_by_cert(list, &entry, certificate.get()) == 1) continue;
    entry = X509_REVOKED_new();
    made = X509_CRL_add0_revoked(list, entry) == 1 &&
           X509_REVOKED_set_serialNumber(entry, X509_get_serialNumber(certificate.get())) == 1 &&
           X509_REVOKED_set_revocationDate(entry, now.get()) == 1;
  }
  made = made && X509_CRL_sign(list, signer.key.get(), EVP_sha256()) > 0;
  const Owned<BIO> pem(BIO_new(BIO_s_mem()));
  for (const auto& each : lists) made = made && PEM_write_bio_X509_CRL(pem.get(), each.get()) == 1;
  if (!made) return absl::UnknownError("OpenSSL cannot create a revocation list: " + TakeError());
  return TakeText(pem.get());
}

}  // namespace kv::tls
