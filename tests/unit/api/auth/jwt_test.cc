#include "server/api/auth/jwt.h"

#include <openssl/evp.h>
#include <openssl/pem.h>

#include <catch2/catch_test_macros.hpp>
#include <cstdio>
#include <fstream>
#include <memory>
#include <nlohmann/json.hpp>
#include <string>

#include "absl/strings/escaping.h"
#include "server/api/auth/secrets.h"
#include "tests/support/temporary_directory.h"

namespace kv::auth {
namespace {

void WriteKeyFor(const std::string& method, const std::string& path) {
  if (method.starts_with("HS")) {
    std::ofstream(path) << std::string(64, 'k');
    return;
  }
  const std::string curve = "P-" + (method == "ES512" ? "521" : method.substr(2));
  const std::unique_ptr<EVP_PKEY, decltype(&EVP_PKEY_free)> key(
      method.starts_with("ES") ? EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", curve.c_str())
                               : EVP_PKEY_Q_keygen(nullptr, nullptr, "RSA", size_t{2048}),
      EVP_PKEY_free);
  std::FILE* file = std::fopen(path.c_str(), "w");
  REQUIRE(file != nullptr);
  CHECK(PEM_write_PrivateKey(file, key.get(), nullptr, nullptr, 0, nullptr, nullptr) == 1);
  CHECK(std::fclose(file) == 0);
}

TEST_CASE("the signature of a JWT must have the exact length of its algorithm") {
  const test::TemporaryDirectory directory;
  const std::string path = directory.path() + "/key";
  for (const std::string method : {"HS256", "HS384", "HS512", "ES256", "ES384", "ES512", "RS256",
                                   "RS384", "RS512", "PS256", "PS384", "PS512"}) {
    INFO(method);
    WriteKeyFor(method, path);
    const JwtKeys keys = JwtKeys::Load({.sign_method = method, .private_key_file = path}).value();
    const std::string token = keys.Sign({.username = "ann"}).value();
    const std::string head = token.substr(0, token.rfind('.') + 1);
    const std::string right = DecodeBase64Url(token.substr(head.size())).value();
    const auto accepts = [&](const std::string& signature) {
      return keys.Verify(head + absl::WebSafeBase64Escape(signature));
    };
    CHECK(accepts(right));
    for (size_t size = 0; size < right.size(); ++size) CHECK_FALSE(accepts(right.substr(0, size)));
    const size_t half = right.size() / 2;
    CHECK_FALSE(accepts(right + '\0'));
    CHECK_FALSE(accepts('\0' + right));
    CHECK_FALSE(accepts('\0' + right.substr(0, half) + '\0' + right.substr(half)));
  }
}

TEST_CASE("the tokens of another library are verified with their own key and algorithm only") {
  // PyJWT has made these public keys, and a token for each algorithm.
  const auto samples =
      nlohmann::json::parse(std::ifstream(KVD_SOURCE_DIR "/tests/unit/api/auth/tokens.json"));
  REQUIRE(samples.size() == 9);
  for (nlohmann::json sample : samples) {
    INFO(sample["key"]["alg"].dump());
    const auto load = [&] {
      return JwtKeys::FromKeySet(R"({"keys":[)" + sample["key"].dump() + "]}");
    };
    const JwtKeys keys = load().value();
    for (const nlohmann::json& other : samples) {
      std::string token = other["token"];
      CHECK(keys.Verify(token) == (other == sample));
      CHECK_FALSE(keys.Verify(token.insert(token.find('.') + 1, "ICAg")));
    }
    for (const char* unfit : {"HS256", "none", "RS1", ""}) {
      sample["key"]["alg"] = unfit;
      CHECK_FALSE(load().ok());
    }
  }
}

TEST_CASE("a public file is no secret for HMAC") {
  const test::TemporaryDirectory directory;
  for (const char* kind : {"PUBLIC KEY", "CERTIFICATE"}) {
    std::ofstream(directory.path("key")) << "-----BEGIN " << kind << "-----\n"
                                         << std::string(64, 'A');
    CHECK_FALSE(
        JwtKeys::Load({.sign_method = "HS256", .public_key_files = {directory.path("key")}}).ok());
  }
}

}  // namespace
}  // namespace kv::auth
