// The file format for symmetric keys, used for the peer secret (with which members authenticate
// each other) and for backup keys.
//
// A secret has one or more keys, one per line. Each key is at least 32 random bytes in base64 or
// hexadecimal. Error messages never contain a key.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"

namespace kv {

struct SecretKey {
  std::string id;     // 16 hexadecimal digits. Not confidential: handshakes and logs show it.
  std::string bytes;  // The derived key, 32 bytes long.
};

struct SecretKind {
  // Goes into the key derivation, so that the same line yields a different key for each kind.
  std::string_view name;
  std::string_view command;  // The command that prints a new key.
  size_t keys_max = 0;
};

// Generates a random key, formatted as a line of a key file, including the newline.
std::string NewSecretKey();

// Parses a key file. Rejects keys that are short or obviously not random, because a single captured
// handshake or backup object allows an offline brute-force attack.
absl::StatusOr<std::vector<SecretKey>> ParseSecret(const SecretKind& kind, std::string_view text);
inline absl::StatusOr<std::vector<SecretKey>> ParsePeerSecret(std::string_view text) {
  return ParseSecret({.name = "peer", .command = "kvctl peer-key", .keys_max = 2}, text);
}

}  // namespace kv
