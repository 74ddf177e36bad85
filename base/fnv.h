// The 64-bit FNV-1a checksum, for file formats that use it. It is not collision-resistant.
#pragma once

#include <cstdint>
#include <string_view>

namespace kv {

// To continue a checksum, pass the checksum of the preceding bytes as `sum`.
constexpr uint64_t Fnv1a(std::string_view bytes, uint64_t sum = 0xcbf29ce484222325) {
  for (const char byte : bytes) sum = (sum ^ static_cast<uint8_t>(byte)) * 0x100000001b3;
  return sum;
}

}  // namespace kv
