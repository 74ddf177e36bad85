#include "base/sha256.h"

#include <openssl/evp.h>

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

std::string HexOf(std::string_view sum) { return absl::BytesToHexString({sum.data(), sum.size()}); }

}  // namespace kv
