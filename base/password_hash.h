// Hashes of passwords (bcrypt), and the file that has such a hash in the place of a password.
#pragma once

#include <string>
#include <string_view>

namespace kv {

// The file begins with this prefix. With it, the text is longer than any password. So release
// 0.2.0 refuses the file, and does not take the hash for the password.
inline constexpr std::string_view kPasswordHashPrefix = "password-hash:";

// `random` needs at least 16 bytes.
std::string NewBcryptSalt(int cost, const std::string& random);
// `salt` may be a whole hash. Returns an empty string if `salt` is invalid.
std::string Bcrypt(const std::string& password, const std::string& salt);

}  // namespace kv
