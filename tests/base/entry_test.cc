#include "base/entry.h"

#ifdef __x86_64__
#include <immintrin.h>
#endif

#include <algorithm>
#include <array>
#include <catch2/catch_test_macros.hpp>
#include <span>
#include <string>

namespace kv::test {
namespace {

TEST_CASE("a CRC32C can be computed in one piece or in several") {
  CHECK(Crc32c("123456789") == 0xe3069283);  // The check value of RFC 3720's polynomial.
  CHECK(Crc32c("6789", Crc32c("12345")) == 0xe3069283);
  CHECK(Crc32c("") == 0);
}

#ifdef __x86_64__
__attribute__((target("xsave"))) bool UpperHalvesAreZero() {
  alignas(64) std::array<unsigned char, 4096> state = {};
  _xsave64(state.data(), 1U << 2);
  // Where the standard format has them (Intel SDM 1, section 13.4).
  return std::ranges::all_of(std::span(state).subspan(576, 256),
                             [](unsigned char byte) { return byte == 0; });
}

TEST_CASE("a checksum does not slow down the code after it") {
  if (__builtin_cpu_supports("avx") == 0) SKIP("this processor has no AVX");
  const std::string bytes(1000, 'x');
  const uint32_t checksum = Crc32c(bytes);
  CHECK(UpperHalvesAreZero());
  CHECK(checksum == Crc32c(bytes));
}
#endif

}  // namespace
}  // namespace kv::test
