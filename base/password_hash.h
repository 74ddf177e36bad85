// bcrypt password hashing, and the format of a password file that holds a hash instead.
#pragma once

#include <string>
#include <string_view>

namespace kv {

// Marks a password file as containing a hash. Prefix and hash together are longer than any valid
// password, so the two cannot be confused.
inline constexpr std::string_view kPasswordHashPrefix = "password-hash:";

// `random` needs at least 16 bytes.
std::string NewBcryptSalt(int cost, const std::string& random);
// `salt` may be a whole hash. Returns an empty string if `salt` is invalid.
std::string Bcrypt(const std::string& password, const std::string& salt);

}  // namespace kv
