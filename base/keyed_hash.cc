#include "base/keyed_hash.h"

#include <sodium/crypto_shorthash_siphash24.h>

namespace kv {

// Needs no sodium_init(), because SipHash has a single implementation and draws no random numbers.
uint64_t KeyedHash::operator()(std::string_view bytes) const {
  uint64_t hash = 0;
  static_assert(sizeof(hash) == crypto_shorthash_siphash24_BYTES);
  static_assert(sizeof(secret_) == crypto_shorthash_siphash24_KEYBYTES);
  crypto_shorthash_siphash24(reinterpret_cast<unsigned char*>(&hash),
                             reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(),
                             reinterpret_cast<const unsigned char*>(secret_.data()));
  return hash;
}

}  // namespace kv
