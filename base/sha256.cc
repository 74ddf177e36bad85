#include "base/sha256.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>

#include "absl/strings/escaping.h"
#include "base/check.h"

namespace kv {

void Sha256::Free::operator()(evp_md_ctx_st* context) const { EVP_MD_CTX_free(context); }

Sha256::Sha256() : context_(EVP_MD_CTX_new()) {
  KV_CHECK(context_ != nullptr && EVP_DigestInit_ex(context_.get(), EVP_sha256(), nullptr) == 1,
           "OpenSSL does not provide SHA-256");
}

void Sha256::Append(std::string_view bytes) {
  KV_CHECK(EVP_DigestUpdate(context_.get(), bytes.data(), bytes.size()) == 1, "SHA-256 failed");
}

std::string Sha256::Finish() {
  unsigned char sum[kBytes];
  KV_CHECK(EVP_DigestFinal_ex(context_.get(), sum, nullptr) == 1, "SHA-256 failed");
  return {reinterpret_cast<const char*>(sum), kBytes};
}

std::string Hmac(std::string_view key, std::string_view bytes) {
  std::string sum(Sha256::kBytes, '\0');
  KV_CHECK(HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
                reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(),
                reinterpret_cast<unsigned char*>(sum.data()), nullptr) != nullptr,
           "OpenSSL cannot compute an HMAC");
  return sum;
}

std::string HexSha256(std::string_view bytes) {
  Sha256 sum;
  sum.Append(bytes);
  return HexOf(sum.Finish());
}

std::string HexOf(std::string_view sum) { return absl::BytesToHexString({sum.data(), sum.size()}); }

}  // namespace kv
