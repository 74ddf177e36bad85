// Hashes of passwords (bcrypt), and the file that has such a hash in the place of a password.
#pragma once

#include <string>
#include <string_view>

namespace kv {

// The file begins with this prefix. With it, the text is longer than any password, so the two
// cannot be confused.
inline constexpr std::string_view kPasswordHashPrefix = "password-hash:";

// `random` needs at least 16 bytes.
std::string NewBcryptSalt(int cost, const std::string& random);
// `salt` may be a whole hash. Returns an empty string if `salt` is invalid.
std::string Bcrypt(const std::string& password, const std::string& salt);

}  // namespace kv
