// Password hashing with bcrypt, and the format of a file that holds a hash instead of a password.
#pragma once

#include <string>
#include <string_view>

namespace kv {

// Marks a password file as containing a hash. The prefix and the hash together are longer than any
// valid password, so a hash cannot be mistaken for a password.
inline constexpr std::string_view kPasswordHashPrefix = "password-hash:";

// Returns a salt for Bcrypt, made from `random`, which must have at least 16 random bytes.
std::string NewBcryptSalt(int cost, const std::string& random);
// Hashes `password`. To verify a password, pass its stored hash as `salt`. Returns an empty string
// if `salt` is invalid.
std::string Bcrypt(const std::string& password, const std::string& salt);

}  // namespace kv
