// The format of the peer secret: the keys by which the members of a cluster recognize each other.
//
// A secret is a text with one or two keys, one per line. A key is at least 32 random bytes, written
// in base64 or as hexadecimal digits. Errors never contain a key.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"

namespace kv {

struct SecretKey {
  std::string id;     // 16 hexadecimal digits. Not confidential: handshakes and logs show it.
  std::string bytes;  // 32 bytes, the pre-shared key of TLS.
};

// Returns the line of a new random key, with its newline.
std::string NewSecretKey();

// Refuses keys that are short or obviously not random, because one recorded handshake lets an
// attacker try keys offline.
absl::StatusOr<std::vector<SecretKey>> ParsePeerSecret(std::string_view text);

}  // namespace kv
