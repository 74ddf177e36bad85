#include "server/api/auth/jwt.h"

#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/objects.h>
#include <openssl/param_build.h>
#include <openssl/rsa.h>

#include <algorithm>
#include <array>
#include <nlohmann/json.hpp>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_split.h"
#include "base/status.h"
#include "base/x509/certificates.h"
#include "server/api/auth/secrets.h"

namespace kv::auth {
namespace {

using nlohmann::json;

constexpr size_t kJwtBytesMax = 8 << 10;
constexpr size_t kHmacKeyBytesMin = 32;  // RFC 7518 §3.2
constexpr int kRsaBitsMin = 2048;        // RFC 7518 §3.3

template <auto kFree, typename Object>
auto Own(Object* object) {
  return std::unique_ptr<Object, decltype(kFree)>(object, kFree);
}

const unsigned char* AsBytes(std::string_view text) {
  return reinterpret_cast<const unsigned char*>(text.data());
}
unsigned char* AsBuffer(std::string& text) { return reinterpret_cast<unsigned char*>(text.data()); }
BIGNUM* NewNumber(std::string_view bytes) {
  return BN_bin2bn(AsBytes(bytes), static_cast<int>(bytes.size()), nullptr);
}

// Returns the decoded header, claims and signature of a token, or nullopt if it is malformed.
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

// Reads the public part of a JSON Web Key (RFC 7518 §6). Returns null if it is malformed.
tls::Owned<EVP_PKEY> ParseJwk(json& jwk) {
  const auto text = [&jwk](const char* name) {
    return jwk[name].is_string() ? jwk[name].get<std::string>() : "";
  };
  const auto bytes = [&](const char* name) { return DecodeBase64Url(text(name)).value_or(""); };
  const std::string curve = text("crv");
  // The elliptic curve point, in the uncompressed encoding (SEC 1 §2.3.3).
  const std::string point = "\x04" + bytes("x") + bytes("y");
  const auto modulus = Own<BN_free>(NewNumber(bytes("n")));
  const auto exponent = Own<BN_free>(NewNumber(bytes("e")));
  const auto builder = Own<OSSL_PARAM_BLD_free>(OSSL_PARAM_BLD_new());
  if (text("kty") == "EC") {
    OSSL_PARAM_BLD_push_utf8_string(builder.get(), OSSL_PKEY_PARAM_GROUP_NAME, curve.c_str(), 0);
    OSSL_PARAM_BLD_push_octet_string(builder.get(), OSSL_PKEY_PARAM_PUB_KEY, point.data(),
                                     point.size());
  } else if (text("kty") == "RSA" && BN_num_bits(exponent.get()) > 1) {
    OSSL_PARAM_BLD_push_BN(builder.get(), OSSL_PKEY_PARAM_RSA_N, modulus.get());
    OSSL_PARAM_BLD_push_BN(builder.get(), OSSL_PKEY_PARAM_RSA_E, exponent.get());
  } else {
    return nullptr;
  }
  const auto parameters = Own<OSSL_PARAM_free>(OSSL_PARAM_BLD_to_param(builder.get()));
  const auto context =
      Own<EVP_PKEY_CTX_free>(EVP_PKEY_CTX_new_from_name(nullptr, text("kty").c_str(), nullptr));
  EVP_PKEY* key = nullptr;
  if (parameters != nullptr && EVP_PKEY_fromdata_init(context.get()) == 1) {
    EVP_PKEY_fromdata(context.get(), &key, EVP_PKEY_PUBLIC_KEY, parameters.get());
  }
  ERR_clear_error();
  return tls::Owned<EVP_PKEY>(key);
}

// Checks that a public or private key fits the algorithm `method`. The error message is only a noun
// phrase, such as "a key on the curve P-256", for the caller to put into a sentence.
absl::Status CheckKeyFits(const EVP_PKEY& key, const std::string& method) {
  // An algorithm name is two letters and a hash size, such as RS256.
  const std::string bits = method.size() == 5 ? method.substr(2) : "";
  if (bits != "256" && bits != "384" && bits != "512")
    return absl::InvalidArgumentError("a known algorithm");
  if (method.starts_with("ES")) {
    const std::string curve = "P-" + (bits == "512" ? "521" : bits);
    std::array<char, 64> name = {};
    EVP_PKEY_get_group_name(&key, name.data(), name.size(), nullptr);
    if (OBJ_sn2nid(name.data()) == EC_curve_nist2nid(curve.c_str())) return absl::OkStatus();
    return absl::InvalidArgumentError("a key on the curve " + curve);
  }
  const bool wants_rsa = method.starts_with("RS") || method.starts_with("PS");
  if (wants_rsa && EVP_PKEY_is_a(&key, "RSA") == 1 && EVP_PKEY_get_bits(&key) >= kRsaBitsMin)
    return absl::OkStatus();
  return InvalidArgument("an RSA key of {} or more bits", kRsaBitsMin);
}

absl::StatusOr<tls::Owned<EVP_PKEY>> ReadJwtKey(const std::string& path, const std::string& method,
                                                bool is_private) {
  const auto wrong_key_error = [&](std::string_view needed) {
    return InvalidArgument("sign-method={} needs {} in {}", method, needed, path);
  };
  ASSIGN_OR_RETURN(const tls::File file, tls::ReadKeyFile(path));
  if (method.starts_with("HS")) {
    const std::string& secret = file.content;
    // Reject a public key or certificate as the HMAC secret, because anyone could sign with it.
    const bool is_public =
        absl::StrContains(secret, "PUBLIC KEY") ||
        (absl::StrContains(secret, "CERTIFICATE") && !absl::StrContains(secret, "PRIVATE KEY"));
    if (secret.size() < kHmacKeyBytesMin || is_public) {
      return wrong_key_error(fmt::format("a secret of {} or more bytes", kHmacKeyBytesMin));
    }
    return tls::Owned<EVP_PKEY>(
        EVP_PKEY_new_raw_private_key(EVP_PKEY_HMAC, nullptr, AsBytes(secret), secret.size()));
  }
  ASSIGN_OR_RETURN(tls::Owned<EVP_PKEY> key,
                   is_private ? tls::ParsePrivateKey(file) : tls::ParsePublicKey(file));
  if (const absl::Status fits = CheckKeyFits(*key, method); !fits.ok())
    return wrong_key_error(Message(fits));
  return key;
}

// Converts an ECDSA signature from OpenSSL's DER to the JWT format: r || s, each of `size` bytes
// (RFC 7518 §3.4).
std::string EcdsaFromDer(std::string_view der, size_t size) {
  const unsigned char* from = AsBytes(der);
  const auto pair = Own<ECDSA_SIG_free>(d2i_ECDSA_SIG(nullptr, &from, std::ssize(der)));
  std::string plain(2 * size, '\0');
  BN_bn2binpad(ECDSA_SIG_get0_r(pair.get()), AsBuffer(plain), static_cast<int>(size));
  BN_bn2binpad(ECDSA_SIG_get0_s(pair.get()), AsBuffer(plain) + size, static_cast<int>(size));
  return plain;
}

std::string EcdsaToDer(std::string_view plain, size_t size) {
  const auto pair = Own<ECDSA_SIG_free>(ECDSA_SIG_new());
  ECDSA_SIG_set0(pair.get(), NewNumber(plain.substr(0, size)), NewNumber(plain.substr(size)));
  std::string der(static_cast<size_t>(i2d_ECDSA_SIG(pair.get(), nullptr)), '\0');
  unsigned char* to = AsBuffer(der);
  i2d_ECDSA_SIG(pair.get(), &to);
  return der;
}

}  // namespace

std::optional<Claims> PeekClaims(std::string_view token) {
  const auto parts = PartsOf(token);
  const json payload = parts ? ParseJson(parts->at(1)) : json();
  if (!payload.is_object()) return std::nullopt;
  const auto time = [&payload](const char* name, absl::Time missing) {
    return payload.contains(name) ? absl::UnixEpoch() + absl::Seconds(payload[name].get<double>())
                                  : missing;
  };
  try {
    constexpr double kRevisionMax = 1e18;
    Claims claims{.username = payload.value("username", ""),
                  .revision = static_cast<uint64_t>(
                      std::clamp(payload.value("revision", 0.0), 0.0, kRevisionMax)),
                  .expires = time("exp", absl::InfiniteFuture()),
                  .cluster = payload.value("kvd_cluster", ""),
                  .not_before = time("nbf", absl::InfinitePast()),
                  .subject = payload.value("sub", "")};
    if (!payload.contains("aud")) return claims;
    for (const json& audience : payload["aud"])
      claims.audiences.push_back(audience.get<std::string>());
    return claims;
  } catch (const json::exception&) {
    return std::nullopt;
  }
}

struct JwtKeys::Key {
  std::optional<std::string> Sign(std::string_view text) const {
    const auto context = Own<EVP_MD_CTX_free>(EVP_MD_CTX_new());
    std::string signature(kJwtBytesMax, '\0');
    size_t size = signature.size();
    if (!Begin(*context, EVP_DigestSignInit) ||
        EVP_DigestSign(context.get(), AsBuffer(signature), &size, AsBytes(text), text.size()) !=
            1) {
      return std::nullopt;
    }
    signature.resize(size);
    return method.starts_with("ES") ? EcdsaFromDer(signature, bytes()) : signature;
  }

  bool Verify(std::string_view text, std::string signature) const {
    if (method.starts_with("HS")) {
      const std::optional<std::string> expected = Sign(text);
      return expected && ConstantTimeEquals(*expected, signature);
    }
    const bool is_ecdsa = method.starts_with("ES");
    if (signature.size() != (is_ecdsa ? 2 : 1) * bytes()) return false;
    if (is_ecdsa) signature = EcdsaToDer(signature, bytes());
    const auto context = Own<EVP_MD_CTX_free>(EVP_MD_CTX_new());
    return Begin(*context, EVP_DigestVerifyInit) &&
           EVP_DigestVerify(context.get(), AsBytes(signature), signature.size(), AsBytes(text),
                            text.size()) == 1;
  }

  // Sets up `context` for signing or verifying, depending on `init`.
  bool Begin(EVP_MD_CTX& context, decltype(&EVP_DigestSignInit) init) const {
    const EVP_MD* hash = EVP_get_digestbyname(("SHA" + method.substr(2)).c_str());
    EVP_PKEY_CTX* options = nullptr;
    if (hash == nullptr || init(&context, &options, hash, nullptr, key.get()) != 1) return false;
    return !method.starts_with("PS") ||
           (EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) == 1 &&
            EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) == 1);
  }

  size_t bytes() const { return static_cast<size_t>(EVP_PKEY_get_bits(key.get()) + 7) / 8; }

  std::string method;
  tls::Owned<EVP_PKEY> key;
  std::optional<std::string> id = {};
};

absl::StatusOr<JwtKeys> JwtKeys::Load(const JwtSettings& settings) {
  JwtKeys result;
  result.signs_ = !settings.private_key_file.empty();
  std::vector<std::string> paths = settings.public_key_files;
  if (result.signs_) paths.insert(paths.begin(), settings.private_key_file);
  for (const std::string& path : paths) {
    const bool is_private = result.signs_ && result.keys_.empty();
    ASSIGN_OR_RETURN(auto key, ReadJwtKey(path, settings.sign_method, is_private));
    result.keys_.push_back(std::make_shared<Key>(Key{settings.sign_method, std::move(key)}));
  }
  // Sign once now, so that an unusable key is reported at startup.
  if (result.signs_) RETURN_IF_ERROR(result.Sign({}).status());
  return result;
}

absl::StatusOr<JwtKeys> JwtKeys::FromKeySet(const std::string& text) {
  JwtKeys result;
  json set = ParseJson(text);
  if (!set.is_object()) set = json::object();
  for (json& jwk : set["keys"]) {
    if (!jwk.is_object() || !jwk["alg"].is_string()) continue;
    Key key{jwk["alg"].get<std::string>(), ParseJwk(jwk)};
    if (key.key == nullptr || !CheckKeyFits(*key.key, key.method).ok()) continue;
    if (jwk["kid"].is_string()) key.id = jwk["kid"].get<std::string>();
    result.keys_.push_back(std::make_shared<Key>(std::move(key)));
  }
  if (result.keys_.empty()) return absl::InvalidArgumentError("it contains no usable public key");
  return result;
}

absl::StatusOr<std::string> JwtKeys::Sign(const Claims& claims) const {
  if (!signs_) return absl::UnknownError("auth: token signing attempted with verify-only key");
  const Key& key = *keys_.front();
  const json payload = {{"username", claims.username},
                        {"revision", claims.revision},
                        {"exp", absl::ToUnixSeconds(claims.expires)},
                        {"kvd_cluster", claims.cluster}};
  const json header = {{"alg", key.method}, {"typ", "JWT"}};
  const std::string text =
      absl::WebSafeBase64Escape(header.dump()) + "." + absl::WebSafeBase64Escape(payload.dump());
  if (const auto signature = key.Sign(text))
    return text + "." + absl::WebSafeBase64Escape(*signature);
  return InternalError("cannot sign with {} and this key: {}", key.method, tls::TakeError());
}

bool JwtKeys::Verify(std::string_view token) const {
  const auto parts = PartsOf(token);
  json header = parts ? ParseJson(parts->front()) : json();
  // kvd supports no extensions, so it must reject any critical one (RFC 7515, section 4.1.11).
  if (!header.is_object() || header.contains("crit")) return false;
  const bool valid = std::ranges::any_of(keys_, [&](const std::shared_ptr<const Key>& key) {
    return header["alg"] == key->method &&
           key->Verify(token.substr(0, token.rfind('.')), parts->back());
  });
  ERR_clear_error();  // Otherwise the next TLS call on this thread would see stale errors.
  return valid;
}

bool JwtKeys::HasKeyIdOf(std::string_view token) const {
  const auto parts = PartsOf(token);
  json header = parts ? ParseJson(parts->front()) : json();
  if (!header.is_object()) return false;
  return std::ranges::any_of(keys_, [&header](const std::shared_ptr<const Key>& key) {
    return key->id && header["kid"] == *key->id;
  });
}

}  // namespace kv::auth
