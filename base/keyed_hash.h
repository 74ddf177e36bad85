// A keyed hash function (libsodium's SipHash-2-4) for hash tables with client-controlled keys.
//
// The secret prevents hash flooding attacks. Each process generates its own, so hash values must
// never be stored or sent to another member.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

namespace kv {

class KeyedHash {
 public:
  // The two arguments are the halves of the 128-bit secret, and should be random.
  explicit KeyedHash(uint64_t first = 0, uint64_t second = 0) : secret_{first, second} {}

  uint64_t operator()(std::string_view bytes) const;

 private:
  std::array<uint64_t, 2> secret_;
};

}  // namespace kv
