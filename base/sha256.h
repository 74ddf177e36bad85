// Computes a SHA-256 digest incrementally. Not thread-safe.
#pragma once

#include <memory>
#include <string>
#include <string_view>

struct evp_md_ctx_st;

namespace kv {

class Sha256 {
 public:
  static constexpr size_t kBytes = 32;

  Sha256();

  void Append(std::string_view bytes);
  // Returns the checksum of everything appended, kBytes long. Call it once, at the end.
  std::string Finish();

 private:
  struct Free {
    void operator()(evp_md_ctx_st* context) const;
  };
  std::unique_ptr<evp_md_ctx_st, Free> context_;
};

// Formats a checksum as hexadecimal digits.
std::string HexOf(std::string_view sum);
std::string HexSha256(std::string_view bytes);  // Returns the checksum in hexadecimal.

// HMAC-SHA-256 (RFC 2104). The result is Sha256::kBytes long.
std::string Hmac(std::string_view key, std::string_view bytes);

}  // namespace kv
