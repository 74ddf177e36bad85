#include "server/auth/jwt.h"

#include <cjose/cjose.h>
#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/evp.h>

#include <algorithm>
#include <nlohmann/json.hpp>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/str_split.h"
#include "base/status.h"
#include "base/x509/certificates.h"
#include "server/auth/secrets.h"

namespace kv::auth {
namespace {

using nlohmann::json;

constexpr size_t kJwtBytesMax = 8 << 10;
constexpr size_t kHmacKeyBytesMin = 32;  // RFC 7518 §3.2
constexpr int kRsaBitsMin = 2048;        // RFC 7518 §3.3

using Jws = std::unique_ptr<cjose_jws_t, decltype(&cjose_jws_release)>;

// The decoded header, claims and signature of a token. Nothing if the token is malformed.
// Hazard: libcjose ends the process on some malformed base64. So check all of it first.
std::optional<std::vector<std::string>> PartsOf(std::string_view token) {
  if (token.size() > kJwtBytesMax || std::ranges::count(token, '.') != 2) return std::nullopt;
  std::vector<std::string> parts = absl::StrSplit(std::string(token), '.');
  for (std::string& part : parts) {
    std::optional<std::string> bytes = DecodeBase64Url(part);
    if (!bytes) return std::nullopt;
    part = *std::move(bytes);
  }
  return parts;
}

json ParseJson(const std::string& text) {
  return json::parse(text, nullptr, /*allow_exceptions=*/false);
}

// The part of a JSON Web Key that libcjose needs to verify signatures. Null: the key is malformed.
json PublicPartOf(json jwk) {
  json part = {{"kty", jwk["kty"]}, {"crv", jwk["crv"]}};
  for (const char* number : {"n", "e", "x", "y"}) {
    if (!jwk.contains(number)) continue;
    if (!jwk[number].is_string() || !DecodeBase64Url(jwk[number].get<std::string>())) return {};
    part[number] = jwk[number];
  }
  return part;
}

// Copies a number of the key to the JSON Web Key, if it has that number.
void CopyNumber(const EVP_PKEY& key, const char* from, json& jwk, const char* to, int size = 0) {
  BIGNUM* number = nullptr;
  if (EVP_PKEY_get_bn_param(&key, from, &number) != 1) return;
  size = std::max(size, BN_num_bytes(number));
  std::string bytes(static_cast<size_t>(size), '\0');
  BN_bn2binpad(number, reinterpret_cast<unsigned char*>(bytes.data()), size);
  BN_clear_free(number);
  jwk[to] = absl::WebSafeBase64Escape(bytes);
}

// Converts a key file to a JSON Web Key (RFC 7518 §6), the only format that libcjose reads.
absl::StatusOr<json> ReadJwk(const std::string& path, const std::string& method, bool is_private) {
  const auto unfit = [&](const std::string& needed) {
    return MakeStatus(absl::StatusCode::kInvalidArgument, "sign-method={} needs {} in {}", method,
                      needed, path);
  };
  ASSIGN_OR_RETURN(const tls::File file, tls::ReadKeyFile(path));
  if (method.starts_with("HS")) {
    if (file.content.size() < kHmacKeyBytesMin ||
        file.content.find("PUBLIC KEY") != std::string::npos) {
      return unfit(fmt::format("a secret of {} or more bytes", kHmacKeyBytesMin));
    }
    return json{{"kty", "oct"}, {"k", absl::WebSafeBase64Escape(file.content)}};
  }
  ASSIGN_OR_RETURN(const tls::Owned<EVP_PKEY> key,
                   is_private ? tls::ParsePrivateKey(file) : tls::ParsePublicKey(file));
  const int bits = EVP_PKEY_get_bits(key.get());
  if (method.starts_with("ES")) {
    const std::string curve = "P-" + (method == "ES512" ? "521" : method.substr(2));
    if (EVP_PKEY_is_a(key.get(), "EC") != 1 || curve != fmt::format("P-{}", bits)) {
      return unfit("a key on the curve " + curve);
    }
    json jwk = {{"kty", "EC"}, {"crv", curve}};
    for (const auto& [from, to] : {std::pair{OSSL_PKEY_PARAM_EC_PUB_X, "x"},
                                   {OSSL_PKEY_PARAM_EC_PUB_Y, "y"},
                                   {OSSL_PKEY_PARAM_PRIV_KEY, "d"}}) {
      CopyNumber(*key, from, jwk, to, (bits + 7) / 8);
    }
    return jwk;
  }
  if (EVP_PKEY_is_a(key.get(), "RSA") != 1 || bits < kRsaBitsMin) {
    return unfit(fmt::format("an RSA key of {} or more bits", kRsaBitsMin));
  }
  json jwk = {{"kty", "RSA"}};
  for (const auto& [from, to] : {std::pair{OSSL_PKEY_PARAM_RSA_N, "n"},
                                 {OSSL_PKEY_PARAM_RSA_E, "e"},
                                 {OSSL_PKEY_PARAM_RSA_D, "d"},
                                 {OSSL_PKEY_PARAM_RSA_FACTOR1, "p"},
                                 {OSSL_PKEY_PARAM_RSA_FACTOR2, "q"},
                                 {OSSL_PKEY_PARAM_RSA_EXPONENT1, "dp"},
                                 {OSSL_PKEY_PARAM_RSA_EXPONENT2, "dq"},
                                 {OSSL_PKEY_PARAM_RSA_COEFFICIENT1, "qi"}}) {
    CopyNumber(*key, from, jwk, to);
  }
  return jwk;
}

// The length of every signature of this algorithm and key (RFC 7518 §3). 0: kvd does not know the
// algorithm, or the key is of another type.
size_t SignatureBytes(const std::string& method, const cjose_jwk_t* jwk) {
  size_t hash_bits = 0;
  for (const size_t bits : {256U, 384U, 512U}) {
    if (method.size() == 5 && method.ends_with(std::to_string(bits))) hash_bits = bits;
  }
  if (jwk == nullptr || hash_bits == 0) return 0;
  const size_t key_bytes = (cjose_jwk_get_keysize(jwk, nullptr) + 7) / 8;
  switch (cjose_jwk_get_kty(jwk, nullptr)) {
    case CJOSE_JWK_KTY_OCT:
      return method.starts_with("HS") ? hash_bits / 8 : 0;
    case CJOSE_JWK_KTY_EC:
      return method.starts_with("ES") ? 2 * key_bytes : 0;
    case CJOSE_JWK_KTY_RSA:
      return method.starts_with("RS") || method.starts_with("PS") ? key_bytes : 0;
  }
  return 0;
}

}  // namespace

std::optional<Claims> PeekClaims(std::string_view token) {
  const auto parts = PartsOf(token);
  const json all = parts ? ParseJson(parts->at(1)) : json();
  if (!all.is_object()) return std::nullopt;
  const auto time = [&all](const char* name, absl::Time missing) {
    return all.contains(name) ? absl::UnixEpoch() + absl::Seconds(all[name].get<double>())
                              : missing;
  };
  try {
    constexpr double kRevisionMax = 1e18;
    Claims claims{.username = all.value("username", ""),
                  .revision = static_cast<uint64_t>(
                      std::clamp(all.value("revision", 0.0), 0.0, kRevisionMax)),
                  .expires = time("exp", absl::InfiniteFuture()),
                  .cluster = all.value("kvd_cluster", ""),
                  .not_before = time("nbf", absl::InfinitePast()),
                  .issuer = all.value("iss", ""),
                  .subject = all.value("sub", "")};
    if (!all.contains("aud")) return claims;
    for (const json& audience : all["aud"]) claims.audiences.push_back(audience.get<std::string>());
    return claims;
  } catch (const json::exception&) {
    return std::nullopt;
  }
}

struct JwtKeys::Key {
  Key(const std::string& text, std::string only_method)
      : method(std::move(only_method)),
        jwk(cjose_jwk_import(text.data(), text.size(), nullptr), cjose_jwk_release),
        signature_bytes(SignatureBytes(method, jwk.get())) {}

  const std::string method;
  const std::unique_ptr<cjose_jwk_t, decltype(&cjose_jwk_release)> jwk;
  const size_t signature_bytes;  // 0: the key is not usable.
};

absl::StatusOr<JwtKeys> JwtKeys::Load(const JwtSettings& settings) {
  JwtKeys made;
  made.signs_ = !settings.private_key_file.empty();
  std::vector<std::string> paths = settings.public_key_files;
  if (made.signs_) paths.insert(paths.begin(), settings.private_key_file);
  for (const std::string& path : paths) {
    const bool is_private = made.signs_ && made.keys_.empty();
    ASSIGN_OR_RETURN(const json jwk, ReadJwk(path, settings.sign_method, is_private));
    made.keys_.push_back(std::make_shared<Key>(jwk.dump(), settings.sign_method));
    if (made.keys_.back()->signature_bytes != 0) continue;
    return MakeStatus(absl::StatusCode::kInvalidArgument, "libcjose cannot use the key in {}",
                      path);
  }
  if (made.signs_) RETURN_IF_ERROR(made.Sign({}).status());
  return made;
}

absl::StatusOr<JwtKeys> JwtKeys::FromKeySet(const std::string& text) {
  JwtKeys made;
  json set = ParseJson(text);
  for (json jwk : set.is_object() ? set["keys"] : json()) {
    if (!jwk.is_object() || !jwk["alg"].is_string() || jwk["kty"] == "oct") continue;
    auto key = std::make_shared<Key>(PublicPartOf(jwk).dump(), jwk["alg"].get<std::string>());
    if (key->signature_bytes != 0) made.keys_.push_back(std::move(key));
  }
  if (made.keys_.empty()) return absl::InvalidArgumentError("it contains no usable public key");
  return made;
}

absl::StatusOr<std::string> JwtKeys::Sign(const Claims& claims) const {
  if (!signs_) return absl::UnknownError("auth: token signing attempted with verify-only key");
  const Key& key = *keys_.front();
  const json all = {{"username", claims.username},
                    {"revision", claims.revision},
                    {"exp", absl::ToUnixSeconds(claims.expires)},
                    {"kvd_cluster", claims.cluster}};
  const std::string payload = all.dump();
  cjose_header_t* header = cjose_header_new(nullptr);
  cjose_header_set(header, CJOSE_HDR_ALG, key.method.c_str(), nullptr);
  cjose_header_set(header, "typ", "JWT", nullptr);
  const Jws jws(
      cjose_jws_sign(key.jwk.get(), header, reinterpret_cast<const uint8_t*>(payload.data()),
                     payload.size(), nullptr),
      cjose_jws_release);
  cjose_header_release(header);
  const char* token = nullptr;
  if (jws != nullptr && cjose_jws_export(jws.get(), &token, nullptr)) return token;
  return MakeStatus(absl::StatusCode::kInternal, "libcjose cannot sign with {} and this key",
                    key.method);
}

bool JwtKeys::Verify(std::string_view token) const {
  const auto parts = PartsOf(token);
  if (!parts || !ParseJson(parts->front()).is_object()) return false;
  const bool valid = std::ranges::any_of(keys_, [&](const std::shared_ptr<const Key>& key) {
    // Hazard: libcjose reads beyond a short HMAC, and accepts ECDSA signatures of any length.
    if (parts->back().size() != key->signature_bytes) return false;
    const Jws jws(cjose_jws_import(token.data(), token.size(), nullptr), cjose_jws_release);
    if (jws == nullptr) return false;
    const char* method =
        cjose_header_get(cjose_jws_get_protected(jws.get()), CJOSE_HDR_ALG, nullptr);
    return method != nullptr && method == key->method &&
           cjose_jws_verify(jws.get(), key->jwk.get(), nullptr);
  });
  ERR_clear_error();  // TLS on this thread would take the errors for its own.
  return valid;
}

}  // namespace kv::auth
