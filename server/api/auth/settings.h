// The settings for passwords and tokens. They must be the same on all members.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"

namespace kv::auth {

struct JwtSettings {
  std::string sign_method = {};       // The only algorithm that is accepted, such as RS256.
  std::string private_key_file = {};  // Empty if this member only verifies tokens.
  std::vector<std::string> public_key_files = {};
  absl::Duration ttl = absl::Minutes(5);
};

struct Settings {
  int bcrypt_cost = 10;
  absl::Duration token_ttl = absl::Minutes(5);  // Lifetime of kvd's tokens after last use.
  std::optional<JwtSettings> jwt = {};          // If set, JWTs replace kvd's own tokens.
  // If set, authentication is always enabled and this file holds the root password.
  std::string root_password_file = {};
  std::string users_file = {};           // Optional file that declares users (users_file.h).
  std::string kubernetes_audience = {};  // If set, accept ServiceAccount tokens for this audience.
};

}  // namespace kv::auth
