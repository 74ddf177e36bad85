// Helpers for generating, reading, comparing and decoding secrets. Thread-safe.
#pragma once

#include <cstddef>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace kv::auth {

inline constexpr size_t kSecretBytes = 32;

std::string RandomSecret();
// Returns the wall-clock time with a resolution of a few milliseconds. Cheaper than absl::Now.
absl::Time CoarseNow();
// Fails with NOT_FOUND if the file does not exist.
absl::StatusOr<std::string> ReadSecretFile(const std::string& path);

// The clock, random source and file access used by authentication. The simulation replaces them.
struct Sources {
  std::function<absl::Time()> now = CoarseNow;
  std::function<std::string()> secret = RandomSecret;  // Returns kSecretBytes bytes.
  std::function<absl::StatusOr<std::string>(const std::string& path)> read_file = ReadSecretFile;
};

// Compares in constant time, so the duration does not reveal where the secrets differ.
bool ConstantTimeEquals(std::string_view a, std::string_view b);

// Decodes base64url without padding (RFC 7515 §2). Rejects non-canonical encodings.
std::optional<std::string> DecodeBase64Url(const std::string& text);

}  // namespace kv::auth
