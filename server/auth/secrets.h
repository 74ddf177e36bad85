// Secret keys from OpenSSL, and their form as text. Thread-safe.
#pragma once

#include <cstddef>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "absl/time/time.h"

namespace kv::auth {

inline constexpr size_t kSecretBytes = 32;

std::string RandomSecret();
// The time of day. It moves every few milliseconds, and is cheaper to read than an exact one.
absl::Time CoarseNow();

// The clock and the secrets of passwords and tokens. The simulation replaces both.
struct Sources {
  std::function<absl::Time()> now = CoarseNow;
  std::function<std::string()> secret = RandomSecret;  // Returns kSecretBytes bytes.
};

// Compares in constant time, so the duration does not reveal where the secrets differ.
bool SameSecret(std::string_view a, std::string_view b);

// Decodes base64url without padding (RFC 7515 §2). Accepts only one text for the same bytes.
std::optional<std::string> DecodeBase64Url(const std::string& text);

}  // namespace kv::auth
