#include "base/password_hash.h"

#include <crypt.h>

#include <array>
#include <memory>

#include "base/check.h"

namespace kv {

std::string NewBcryptSalt(int cost, const std::string& random) {
  std::array<char, CRYPT_GENSALT_OUTPUT_SIZE> salt{};
  KV_CHECK(crypt_gensalt_rn("$2b$", static_cast<unsigned>(cost), random.data(),
                            static_cast<int>(random.size()), salt.data(), salt.size()) != nullptr,
           "libxcrypt cannot generate a bcrypt salt");
  return salt.data();
}

std::string Bcrypt(const std::string& password, const std::string& salt) {
  const auto memory = std::make_unique<crypt_data>();
  const char* hash = crypt_rn(password.c_str(), salt.c_str(), memory.get(), sizeof *memory);
  return hash == nullptr ? "" : hash;
}

}  // namespace kv
