// The format of files with symmetric keys: the peer secret, by which the members of a cluster
// recognize each other, and the keys of backups.
//
// A secret is a text with one or more keys, one per line. A key is at least 32 random bytes,
// written in base64 or as hexadecimal digits. Errors never contain a key.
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
  std::string_view name;     // An input of the key derivation, so each kind gets different keys.
  std::string_view command;  // The command that prints a new key.
  size_t keys_max = 0;
};

// Returns the line of a new random key, with its newline.
std::string NewSecretKey();

// Parses a key file. Refuses keys that are short or obviously not random, because one captured
// handshake or backup object lets an attacker guess keys offline.
absl::StatusOr<std::vector<SecretKey>> ParseSecret(const SecretKind& kind, std::string_view text);
inline absl::StatusOr<std::vector<SecretKey>> ParsePeerSecret(std::string_view text) {
  return ParseSecret({.name = "peer", .command = "kvctl peer-key", .keys_max = 2}, text);
}

}  // namespace kv
