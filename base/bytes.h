// Binary encoding for kvd's own formats. Fixed-width integers are little-endian.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

namespace kv {

// The Put functions append to `bytes`.
template <typename T>
void PutInteger(std::string& bytes, T value) {
  std::array<char, sizeof(T)> little{};
  for (size_t i = 0; i < sizeof(T); ++i) little[i] = static_cast<char>(value >> (8 * i));
  bytes.append(little.data(), little.size());
}
inline void PutU8(std::string& bytes, uint8_t value) { bytes.push_back(static_cast<char>(value)); }
inline void PutU32(std::string& bytes, uint32_t value) { PutInteger(bytes, value); }
inline void PutU64(std::string& bytes, uint64_t value) { PutInteger(bytes, value); }

// Appends a u32 length and the bytes.
inline void PutBytes(std::string& bytes, std::string_view value) {
  PutU32(bytes, static_cast<uint32_t>(value.size()));
  bytes.append(value);
}

// Appends a variable-length integer, as in Protocol Buffers.
inline void PutVarint(std::string& bytes, uint64_t value) {
  for (; value >= 0x80; value >>= 7) bytes.push_back(static_cast<char>(value | 0x80));
  bytes.push_back(static_cast<char>(value));
}

inline std::string EncodeU64(uint64_t value) {
  std::string bytes;
  PutU64(bytes, value);
  return bytes;
}

// Decodes the output of PutU32 etc. After a read past the end, ok() is false and values are 0.
class ByteReader {
 public:
  explicit ByteReader(std::string_view bytes) : rest_(bytes) {}

  uint8_t U8() { return static_cast<uint8_t>(Integer(1)); }
  uint32_t U32() { return static_cast<uint32_t>(Integer(4)); }
  uint64_t U64() { return Integer(8); }
  // Reads what PutBytes wrote. Points into the input.
  std::string_view Bytes() { return Take(U32()); }
  std::string_view Take(size_t length) {
    if (!ok_ || length > rest_.size()) {
      ok_ = false;
      rest_ = {};
      return {};
    }
    const std::string_view taken = rest_.substr(0, length);
    rest_.remove_prefix(length);
    return taken;
  }

  std::string_view rest() const { return rest_; }
  bool ok() const { return ok_; }
  bool AtEnd() const { return ok_ && rest_.empty(); }

 private:
  uint64_t Integer(size_t width) {
    const std::string_view bytes = Take(width);
    uint64_t value = 0;
    for (size_t i = bytes.size(); i-- > 0;) {
      value = (value << 8) | static_cast<unsigned char>(bytes[i]);
    }
    return value;
  }

  std::string_view rest_;
  bool ok_ = true;
};

}  // namespace kv
