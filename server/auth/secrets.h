// Secret keys and keyed hashes, from OpenSSL. Thread-safe.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace kv::auth {

inline constexpr size_t kSecretBytes = 32;

std::string RandomSecret();
std::string Hmac(std::string_view key, std::string_view bytes);  // With SHA-256.
// The time that it takes does not tell where the two differ.
bool SameSecret(std::string_view a, std::string_view b);

}  // namespace kv::auth
