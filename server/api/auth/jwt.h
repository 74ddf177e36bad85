// JSON Web Tokens (RFC 7519), signed and verified by OpenSSL. Each key has one algorithm, so a
// token cannot choose how it is verified. Immutable and thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/api/auth/settings.h"

namespace kv::auth {

// The JWT claims that kvd uses. A missing claim keeps its default value.
struct Claims {
  std::string username = {};  // This claim and `revision` are the same as in etcd's tokens.
  uint64_t revision = 0;
  absl::Time expires = absl::InfiniteFuture();
  std::string cluster = {};  // The id of the issuing cluster. Only kvd's tokens have it.
  absl::Time not_before = absl::InfinitePast();
  std::string subject = {};
  std::vector<std::string> audiences = {};
};

// Reads the claims without verifying the token. Returns nullopt if it is malformed.
std::optional<Claims> PeekClaims(std::string_view token);

class JwtKeys {
 public:
  // Reads the key files named in `settings`. Error messages include the path.
  static absl::StatusOr<JwtKeys> Load(const JwtSettings& settings);
  // Parses the public keys in a JSON Web Key Set (RFC 7517), skipping unusable ones.
  static absl::StatusOr<JwtKeys> FromKeySet(const std::string& json);

  // Returns a token with the claims `username`, `revision`, `expires` and `cluster`. Fails if there
  // is no private key.
  absl::StatusOr<std::string> Sign(const Claims& claims) const;
  bool Verify(std::string_view token) const;  // Checks only the signature, not the claims.
  // Whether the key ID ("kid") in the token's header matches one of these keys. Only keys loaded by
  // FromKeySet have IDs.
  bool HasKeyIdOf(std::string_view token) const;

 private:
  struct Key;
  std::vector<std::shared_ptr<const Key>> keys_;
  bool signs_ = false;  // Whether the first key is a private key, used for signing.
};

}  // namespace kv::auth
