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
  absl::Duration token_ttl = absl::Minutes(5);  // How long kvd's tokens last after a use.
  std::optional<JwtSettings> jwt = {};          // If set, JWTs replace kvd's own tokens.
  // If it is set, authentication is always enabled, and root has the password in this file.
  std::string root_password_file = {};
  std::string users_file = {};           // Declares users (users_file.h). It need not exist.
  std::string kubernetes_audience = {};  // If set, service accounts log in with this audience.
};

}  // namespace kv::auth
