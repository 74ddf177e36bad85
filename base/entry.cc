#include "base/entry.h"

#include <isa-l/crc.h>
#ifdef __x86_64__
#include <immintrin.h>
#endif

#include <array>

namespace kv {
namespace {

// Clears the upper halves of the AVX registers, which ISA-L's crc32_iscsi leaves dirty. Dirty
// registers slow down all other vector code on this thread and on threads that it starts, which
// reduced put throughput by about 12%.
#ifdef __x86_64__
__attribute__((target("avx"))) void ZeroUpperHalves() { _mm256_zeroupper(); }
#endif

}  // namespace

uint32_t Crc32c(std::string_view bytes, uint32_t seed) {
  // crc32_iscsi takes and returns the inverted checksum. Both casts are safe: inputs are far
  // smaller than INT_MAX, and the function doesn't write through its pointer.
  auto* data = reinterpret_cast<unsigned char*>(const_cast<char*>(bytes.data()));
  const uint32_t crc = ~crc32_iscsi(data, static_cast<int>(bytes.size()), ~seed);
#ifdef __x86_64__
  if (__builtin_cpu_supports("avx")) ZeroUpperHalves();
#endif
  return crc;
}

uint32_t EntryChecksum(const Entry& entry) {
  // Encode the index (8 bytes), the term (8 bytes) and the kind (1 byte).
  std::array<char, 17> head;
  for (size_t i = 0; i < 8; ++i) {
    head[i] = static_cast<char>(entry.index >> (8 * i));
    head[8 + i] = static_cast<char>(entry.term >> (8 * i));
  }
  head[16] = static_cast<char>(entry.kind);
  return Crc32c(entry.data, Crc32c({head.data(), head.size()}));
}

EntryPtr MakeEntry(Index index, Term term, EntryKind kind, std::string data) {
  auto entry = std::make_shared<Entry>();
  entry->index = index;
  entry->term = term;
  entry->kind = kind;
  entry->data = std::move(data);
  entry->checksum = EntryChecksum(*entry);
  return entry;
}

}  // namespace kv

// Debian builds RocksDB without the CRC-32C instruction, so checksumming the WAL and large values
// takes 20% of all CPU time. The linker substitutes this function for RocksDB's own implementation
// (see storage/CMakeLists.txt).
// NOLINTNEXTLINE(bugprone-reserved-identifier,readability-identifier-naming)
extern "C" uint32_t __wrap__ZN7rocksdb6crc32c6ExtendEjPKcm(uint32_t seed, const char* data,
                                                           size_t size) {
  return kv::Crc32c({data, size}, seed);
}
