// Secret keys and keyed hashes, from OpenSSL, and their form as text. Thread-safe.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace kv::auth {

inline constexpr size_t kSecretBytes = 32;

std::string RandomSecret();
std::string Hmac(std::string_view key, std::string_view bytes);  // With SHA-256.
// The time that it takes does not tell where the two differ.
bool SameSecret(std::string_view a, std::string_view b);

// Decodes base64url without padding (RFC 7515 §2). Accepts only one text for the same bytes.
std::optional<std::string> DecodeBase64Url(const std::string& text);

}  // namespace kv::auth
