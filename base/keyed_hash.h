// A hash function with a secret, for hash tables whose keys clients choose.
//
// Without the secret a client cannot find keys that collide, which would turn a table into a list.
// The function is SipHash-1-3 (Aumasson and Bernstein, "SipHash: a fast short-input PRF", 2012).
#pragma once

#include <bit>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

namespace kv {

class KeyedHash {
 public:
  // The two arguments are the secret, and should be random.
  explicit KeyedHash(uint64_t first = 0, uint64_t second = 0) : first_(first), second_(second) {}

  uint64_t operator()(std::string_view bytes) const {
    State state{.a = first_ ^ 0x736f6d6570736575,
                .b = second_ ^ 0x646f72616e646f6d,
                .c = first_ ^ 0x6c7967656e657261,
                .d = second_ ^ 0x7465646279746573};
    // The last word contains the rest of the bytes, and the length in its highest byte.
    uint64_t last = uint64_t{bytes.size()} << 56;
    for (; bytes.size() >= sizeof(uint64_t); bytes.remove_prefix(sizeof(uint64_t))) {
      uint64_t word = 0;
      std::memcpy(&word, bytes.data(), sizeof(word));
      state.Add(word);
    }
    for (size_t i = 0; i < bytes.size(); ++i) {
      last |= uint64_t{static_cast<unsigned char>(bytes[i])} << (8 * i);
    }
    state.Add(last);
    state.c ^= 0xff;
    for (int i = 0; i < 3; ++i) state.Mix();
    return state.a ^ state.b ^ state.c ^ state.d;
  }

 private:
  static_assert(std::endian::native == std::endian::little);

  struct State {
    uint64_t a;
    uint64_t b;
    uint64_t c;
    uint64_t d;

    void Add(uint64_t word) {
      d ^= word;
      Mix();
      a ^= word;
    }
    void Mix() {
      a += b;
      c += d;
      b = std::rotl(b, 13) ^ a;
      d = std::rotl(d, 16) ^ c;
      a = std::rotl(a, 32) + d;
      c += b;
      d = std::rotl(d, 21) ^ a;
      b = std::rotl(b, 17) ^ c;
      c = std::rotl(c, 32);
    }
  };

  uint64_t first_;
  uint64_t second_;
};

}  // namespace kv
