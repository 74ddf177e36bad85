#include "base/x509/chain.h"

#include <fmt/format.h>
#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstdlib>
#include <utility>

#include "base/check.h"
#include "base/x509/names.h"

namespace kv::tls {
namespace {

constexpr int kSignatureChecksMax = 100;
constexpr int kSecurityBitsMin = 112;  // RSA-2048 has 112 bits of security, and SHA-1 has 63.
constexpr int kKeyBitsMax = 8192;      // Larger keys make a handshake too expensive.
constexpr int kExponentBitsMax = 31;
// The system's CA bundle. It is loaded by path, because kvd's container image lacks the symlinks
// through which OpenSSL would find it.
constexpr char kSystemBundle[] = "/etc/ssl/certs/ca-certificates.crt";
// A certificate is rejected if it has a critical extension that is not in this list.
constexpr std::array kKnownExtensions = {NID_basic_constraints,  NID_key_usage,
                                         NID_ext_key_usage,      NID_subject_alt_name,
                                         NID_name_constraints,   NID_certificate_policies,
                                         NID_policy_mappings,    NID_policy_constraints,
                                         NID_inhibit_any_policy, NID_crl_distribution_points};

Chain TrustedWithName(X509_STORE& trusted, const X509_NAME* subject) {
  X509_STORE_CTX* lookup = X509_STORE_CTX_new();
  KV_CHECK(lookup != nullptr && X509_STORE_CTX_init(lookup, &trusted, nullptr, nullptr) == 1,
           "OpenSSL is out of memory");
  STACK_OF(X509)* found = X509_STORE_CTX_get1_certs(lookup, subject);
  Chain certificates;
  while (sk_X509_num(found) > 0) certificates.emplace_back(sk_X509_shift(found));
  sk_X509_free(found);
  X509_STORE_CTX_free(lookup);
  return certificates;
}

bool HasUnknownCriticalExtension(const X509& certificate) {
  for (int i = 0; i < X509_get_ext_count(&certificate); ++i) {
    X509_EXTENSION* extension = X509_get_ext(&certificate, i);
    const int kind = OBJ_obj2nid(X509_EXTENSION_get_object(extension));
    if (X509_EXTENSION_get_critical(extension) == 1 &&
        std::ranges::count(kKnownExtensions, kind) == 0) {
      return true;
    }
  }
  return false;
}

// Rejects the RSA exponent 1, which lets anyone sign, and huge ones, which make verification slow.
bool HasGoodExponent(const EVP_PKEY& key) {
  BIGNUM* exponent = nullptr;
  const bool good = EVP_PKEY_get_bn_param(&key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 &&
                    BN_num_bits(exponent) > 1 && BN_num_bits(exponent) <= kExponentBitsMax;
  BN_free(exponent);
  return good;
}

bool HasNamedCurve(const EVP_PKEY& key) {
  int is_explicit = 0;
  EVP_PKEY_get_int_param(&key, OSSL_PKEY_PARAM_EC_DECODED_FROM_EXPLICIT_PARAMS, &is_explicit);
  return is_explicit == 0;
}

bool HasGoodKey(const X509& certificate) {
  const EVP_PKEY* key = X509_get0_pubkey(&certificate);
  if (key == nullptr || EVP_PKEY_get_security_bits(key) < kSecurityBitsMin) return false;
  const int kind = EVP_PKEY_get_base_id(key);
  if (kind == EVP_PKEY_RSA || kind == EVP_PKEY_RSA_PSS) return HasGoodExponent(*key);
  if (kind == EVP_PKEY_EC) return HasNamedCurve(*key);
  return kind == EVP_PKEY_ED25519 || kind == EVP_PKEY_ED448;
}

// Whether the key exceeds kKeyBitsMax. Trusted CAs are exempt from this limit.
bool HasHugeKey(const X509& certificate) {
  return EVP_PKEY_get_bits(X509_get0_pubkey(&certificate)) > kKeyBitsMax;
}

bool HasGoodSignature(X509& certificate) {
  int bits = 0;
  return X509_get_signature_info(&certificate, nullptr, nullptr, &bits, nullptr) == 1 &&
         bits >= kSecurityBitsMin;
}

// Runs the checks that apply to both leaves and CAs, and returns an X509_V_… code. Only
// extendedKeyUsage decides whether a certificate may act as a client or server, because Go and many
// tutorials ignore keyUsage and nsCertType.
int CheckAny(X509& certificate, const Requirements& requirements) {
  if ((X509_get_extension_flags(&certificate) & EXFLAG_INVALID) != 0 ||
      (X509_get_version(&certificate) != X509_VERSION_3 && X509_get_ext_count(&certificate) > 0)) {
    return X509_V_ERR_INVALID_EXTENSION;
  }
  if (HasUnknownCriticalExtension(certificate)) return X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION;
  if (!HasGoodKey(certificate)) return X509_V_ERR_EE_KEY_TOO_SMALL;
  if (const std::optional<absl::Time>& now = requirements.now) {
    const absl::Time end = TimeOf(X509_get0_notAfter(&certificate));
    if (end == absl::InfiniteFuture()) return X509_V_ERR_ERROR_IN_CERT_NOT_AFTER_FIELD;
    if (*now > end) return X509_V_ERR_CERT_HAS_EXPIRED;
    if (*now < TimeOf(X509_get0_notBefore(&certificate))) return X509_V_ERR_CERT_NOT_YET_VALID;
  }
  const uint32_t role =
      requirements.role == Requirements::Role::kServer ? XKU_SSL_SERVER : XKU_SSL_CLIENT;
  const bool allowed = (X509_get_extended_key_usage(&certificate) & (role | XKU_ANYEKU)) != 0;
  return allowed ? X509_V_OK : X509_V_ERR_INVALID_PURPOSE;
}

// Checks whether path.front() may sign certificates. The rest of `path` has already passed this
// check, and path.back() is the trust anchor.
int CheckIssuer(const Chain& path, const Requirements& requirements) {
  X509& issuer = *path.front();
  const bool trusted = path.size() == 1;
  // X.509 v1 has no CA flag, so accept such a certificate as a CA if it is the trust anchor.
  const bool is_v1_root = trusted && X509_get_version(&issuer) != X509_VERSION_3;
  if ((!is_v1_root && (X509_get_extension_flags(&issuer) & EXFLAG_CA) == 0) ||
      (X509_get_key_usage(&issuer) & KU_KEY_CERT_SIGN) == 0) {
    return X509_V_ERR_INVALID_CA;
  }
  for (size_t at = 1; at < path.size(); ++at) {
    // path[at] has `at` CAs below it, which its path length constraint must allow (-1: no limit).
    const int64_t below_max = X509_get_pathlen(path[at].get());
    if (below_max >= 0 && std::cmp_greater(at, below_max)) return X509_V_ERR_PATH_LENGTH_EXCEEDED;
  }
  if (const int code = CheckAny(issuer, requirements)) return code;
  if (trusted) return X509_V_OK;
  if (HasHugeKey(issuer)) return X509_V_ERR_EE_KEY_TOO_SMALL;
  return HasGoodSignature(issuer) ? X509_V_OK : X509_V_ERR_CA_MD_TOO_WEAK;
}

// Checks certificate policies (RFC 5280 §6.1). kvd requires no policy, but a CA may require one.
bool HasValidPolicies(const Chain& path) {
  STACK_OF(X509)* certificates = sk_X509_new_null();
  for (const Owned<X509>& each : path) sk_X509_push(certificates, each.get());
  STACK_OF(ASN1_OBJECT)* wanted = sk_ASN1_OBJECT_new_null();
  sk_ASN1_OBJECT_push(wanted, OBJ_nid2obj(NID_any_policy));
  X509_POLICY_TREE* tree = nullptr;
  int is_explicit = 0;
  const int result = X509_policy_check(&tree, &is_explicit, certificates, wanted, 0);
  X509_policy_tree_free(tree);
  sk_ASN1_OBJECT_free(wanted);
  sk_X509_free(certificates);
  return result == X509_PCY_TREE_VALID;
}

// Runs the remaining checks on a complete path whose signatures are correct. The leaf must have
// passed VerifyAlone, and the CAs must have passed CheckIssuer.
CertificateError CheckPath(const Chain& path) {
  if (!HasGoodSignature(*path.front())) return {X509_V_ERR_CA_MD_TOO_WEAK};
  for (size_t at = 1; at < path.size(); ++at) {
    for (size_t below = 0; below < at; ++below) {
      if (!PermitsNamesOf(*path[at], *path[below])) {
        return {X509_V_ERR_PERMITTED_VIOLATION, /*in_ca=*/true};
      }
    }
  }
  return {HasValidPolicies(path) ? X509_V_OK : X509_V_ERR_NO_EXPLICIT_POLICY};
}

// Searches from the trusted certificates down to the leaf. Several CAs may have the same name, and
// key ids may be missing or wrong, so only the signature tells which CA is the issuer.
class PathSearch {
 public:
  PathSearch(const Chain& presented, const Requirements& requirements)
      : presented_(presented), requirements_(requirements) {}

  Verification Run(X509_STORE& trusted) {
    for (const Owned<X509>& top : presented_) {
      for (Owned<X509>& authority : TrustedWithName(trusted, X509_get_issuer_name(top.get()))) {
        path_.clear();
        path_.push_back(std::move(authority));
        if (TryBelow(*top)) return {.path = std::move(path_)};
      }
    }
    // No path is valid. Report the most specific reason that the search found.
    if (first_path_fault_) return {.fault = first_path_fault_};
    if (first_issuer_fault_) return {.fault = first_issuer_fault_};
    if (signature_checks_ > kSignatureChecksMax) return {.fault = {X509_V_ERR_CERT_CHAIN_TOO_LONG}};
    if (wrong_key_) return {.fault = {X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE}};
    return {.fault = {X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY}};
  }

 private:
  // Prepends `next` to `path_` and recurses towards the leaf. On failure, `path_` is unchanged.
  bool TryBelow(X509& next) {
    const X509* const issuer = path_.front().get();
    const auto is_next = [&next](const auto& each) { return X509_cmp(each.get(), &next) == 0; };
    if (X509_NAME_cmp(X509_get_issuer_name(&next), X509_get_subject_name(issuer)) != 0 ||
        std::ranges::any_of(path_, is_next)) {
      return false;
    }
    ++signature_checks_;
    if (signature_checks_ > kSignatureChecksMax) return false;
    // Skip the signature check if the issuer is invalid, because an attacker can craft a key that
    // makes verification slow. The exception is a trust anchor with a good key: checking it is
    // safe, and lets the error distinguish a wrong key from an invalid CA.
    const CertificateError issuer_fault{CheckIssuer(path_, requirements_), /*in_ca=*/true};
    const bool may_use_key = !issuer_fault || (path_.size() == 1 && HasGoodKey(*issuer));
    if (may_use_key && X509_verify(&next, X509_get0_pubkey(issuer)) != 1) {
      wrong_key_ = true;
      return false;
    }
    if (issuer_fault) {
      if (!first_issuer_fault_) first_issuer_fault_ = issuer_fault;
      return false;
    }
    path_.insert(path_.begin(), Share(next));
    // The path is complete once it reaches the leaf. Until then, try each presented certificate
    // next.
    if (&next == presented_.front().get()) {
      const CertificateError fault = CheckPath(path_);
      if (!fault) return true;
      if (!first_path_fault_) first_path_fault_ = fault;
    } else if (std::ranges::any_of(presented_,
                                   [this](const auto& each) { return TryBelow(*each); })) {
      return true;
    }
    path_.erase(path_.begin());
    return false;
  }

  const Chain& presented_;
  const Requirements& requirements_;
  Chain path_;  // The path so far. It grows at the front, towards the leaf.
  int signature_checks_ = 0;
  bool wrong_key_ = false;
  CertificateError first_path_fault_;
  CertificateError first_issuer_fault_;
};

// Returns the part of an error message that follows its subject, such as "the certificate".
std::string_view PredicateOf(int code) {
  switch (code) {
    case X509_V_ERR_CERT_HAS_EXPIRED:
      return "has expired";
    case X509_V_ERR_CERT_NOT_YET_VALID:
      return "is not yet valid; check the clocks";
    case X509_V_ERR_CERT_REVOKED:
      return "has been revoked";
    case X509_V_ERR_CERT_REJECTED:
      return "has none of the allowed names";
    case X509_V_ERR_HOSTNAME_MISMATCH:
      return "is not valid for the host in the URL (hostname mismatch); add the host to the "
             "subject alternative names";
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
      return "is not signed by a trusted CA, or lacks an intermediate CA (unable to get local "
             "issuer certificate)";
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
      return "is not signed by a trusted CA: a CA has the issuer's name but a different key";
    case X509_V_ERR_CERT_CHAIN_TOO_LONG:
      return "has too many possible issuers; remove unnecessary CAs from the chain";
    case X509_V_ERR_INVALID_PURPOSE:
      return "has the wrong extended key usage; a server needs serverAuth, a client needs "
             "clientAuth, and a member needs both";
    case X509_V_ERR_EE_KEY_TOO_SMALL:
      return "has a weak or unsupported key; use RSA with 2048 to 8192 bits, P-256, P-384, P-521 "
             "or Ed25519";
    case X509_V_ERR_CA_MD_TOO_WEAK:
      return "is signed with a weak hash, such as SHA-1; sign it with SHA-256";
    case X509_V_ERR_INVALID_CA:
      return "is not allowed to sign certificates; it needs CA:TRUE, and keyCertSign if it has a "
             "key usage extension";
    case X509_V_ERR_PATH_LENGTH_EXCEEDED:
      return "has more CAs below it than its path length allows";
    case X509_V_ERR_PERMITTED_VIOLATION:
      return "has name constraints that the chain does not meet";
    case X509_V_ERR_NO_EXPLICIT_POLICY:
      return "does not meet the policy constraints of its CAs";
    case X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION:
      return "has an unknown critical extension";
    default:
      return "is malformed";
  }
}

}  // namespace

std::string CertificateError::Describe(std::string_view certificate) const {
  return fmt::format("{}{} {}", in_ca ? "a CA of " : "", certificate, PredicateOf(code));
}

Owned<X509_STORE> TrustOnly(const Chain& certificates) {
  Owned<X509_STORE> store(X509_STORE_new());
  KV_CHECK(store != nullptr, "OpenSSL is out of memory");
  for (const Owned<X509>& each : certificates) X509_STORE_add_cert(store.get(), each.get());
  return store;
}

Owned<X509_STORE> TrustSystem() {
  Owned<X509_STORE> store = TrustOnly({});
  if (std::getenv("SSL_CERT_FILE") != nullptr || std::getenv("SSL_CERT_DIR") != nullptr ||
      X509_STORE_load_file(store.get(), kSystemBundle) != 1) {
    X509_STORE_set_default_paths(store.get());
  }
  ERR_clear_error();
  return store;
}

bool IsTrusted(X509_STORE& trusted, X509& certificate) {
  return std::ranges::any_of(
      TrustedWithName(trusted, X509_get_subject_name(&certificate)),
      [&certificate](const Owned<X509>& each) { return X509_cmp(each.get(), &certificate) == 0; });
}

CertificateError VerifyAlone(X509& certificate, const Requirements& requirements) {
  if (!requirements.host.empty() && !IsValidFor(certificate, requirements.host)) {
    return {X509_V_ERR_HOSTNAME_MISMATCH};
  }
  if (const int code = CheckAny(certificate, requirements)) return {code};
  return {HasHugeKey(certificate) ? X509_V_ERR_EE_KEY_TOO_SMALL : X509_V_OK};
}

Verification Verify(X509_STORE& trusted, const Chain& presented, const Requirements& requirements) {
  KV_CHECK(!presented.empty());
  Verification result{.fault = VerifyAlone(*presented.front(), requirements)};
  if (!result.fault && IsTrusted(trusted, *presented.front())) {
    result.path.push_back(Share(*presented.front()));
  } else if (!result.fault) {
    result = PathSearch(presented, requirements).Run(trusted);
  }
  ERR_clear_error();  // Otherwise the next TLS call on this thread would see stale errors.
  return result;
}

}  // namespace kv::tls
