// The settings for passwords and tokens. They must be the same on all members.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"

namespace kv::auth {

struct JwtSettings {
  std::string sign_method = {};       // The only algorithm that is accepted, such as RS256.
  std::string private_key_file = {};  // Empty: this member only verifies tokens.
  std::vector<std::string> public_key_files = {};
  absl::Duration ttl = absl::Minutes(5);
};

struct Settings {
  int bcrypt_cost = 10;
  absl::Duration token_ttl = absl::Minutes(5);  // Of kvd's own tokens, after their last use.
  std::optional<JwtSettings> jwt = {};          // Replaces kvd's own tokens.
  // If it is set, users are always enabled, and root has the password in this file.
  std::string root_password_file = {};
  std::string kubernetes_audience = {};  // Of the tokens of service accounts. Empty: none is valid.
};

}  // namespace kv::auth
