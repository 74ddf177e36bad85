#include "base/entry.h"

#ifdef __x86_64__
#include <immintrin.h>
#endif

#include <rocksdb/env.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <span>
#include <string>

#include "storage/db/database.h"
#include "tests/support/temporary_directory.h"

// The linker sends all calls of ISA-L's checksum through this counter (CMakeLists.txt).
static std::atomic<int64_t> checksummed_bytes = 0;
// NOLINTBEGIN(bugprone-reserved-identifier,readability-identifier-naming)
extern "C" unsigned __real_crc32_iscsi(unsigned char* data, int size, unsigned seed);
extern "C" unsigned __wrap_crc32_iscsi(unsigned char* data, int size, unsigned seed) {
  checksummed_bytes += size;
  return __real_crc32_iscsi(data, size, seed);
}
// NOLINTEND(bugprone-reserved-identifier,readability-identifier-naming)

namespace kv::test {
namespace {

TEST_CASE("a CRC32C can be computed in one piece or in several") {
  CHECK(Crc32c("123456789") == 0xe3069283);  // The check value of RFC 3720's polynomial.
  CHECK(Crc32c("6789", Crc32c("12345")) == 0xe3069283);
  CHECK(Crc32c("") == 0);
}

// The linker's --wrap in storage/CMakeLists.txt silently does nothing if RocksDB renames its
// function, or is linked as a shared library.
TEST_CASE("RocksDB computes its checksums with our fast function") {
  constexpr int64_t kBytes = 100'000;
  const TemporaryDirectory directory;
  const auto database = OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), {});
  REQUIRE(database.ok());
  WriteSet writes;
  writes.Put("k", std::string(kBytes, 'x'));
  const int64_t before = checksummed_bytes;
  REQUIRE((*database)->Write(writes, Sync::kNo).ok());
  CHECK(checksummed_bytes - before >= kBytes);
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
