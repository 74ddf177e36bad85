// Reads fields of a serialized protobuf message in place. A full parse would copy every value, and
// cost more CPU than the server uses.
#pragma once

#include <cstdint>
#include <string_view>

namespace kv::bench {

struct Field {
  int id = 0;
  int64_t number = 0;
  std::string_view bytes = {};
};

inline uint64_t TakeVarint(std::string_view& bytes) {
  uint64_t value = 0;
  for (unsigned shift = 0; shift < 64 && !bytes.empty(); shift += 7) {
    const auto byte = static_cast<uint8_t>(bytes.front());
    bytes.remove_prefix(1);
    value |= uint64_t{byte & 0x7fU} << shift;
    if (byte < 0x80) break;
  }
  return value;
}

// Removes the first field. etcd's messages have only varints and fields with a length.
inline Field TakeField(std::string_view& message) {
  const uint64_t tag = TakeVarint(message);
  const uint64_t value = TakeVarint(message);
  const std::string_view bytes = message.substr(0, (tag & 7) == 2 ? value : 0);
  message.remove_prefix(bytes.size());
  return {.id = static_cast<int>(tag >> 3), .number = static_cast<int64_t>(value), .bytes = bytes};
}

// Returns the first field with this id, or an empty field.
inline Field FindField(std::string_view message, int id) {
  while (!message.empty()) {
    if (const Field field = TakeField(message); field.id == id) return field;
  }
  return {};
}

template <typename Visit>
void ForEachField(std::string_view message, int id, const Visit& visit) {
  while (!message.empty()) {
    if (const Field field = TakeField(message); field.id == id) visit(field.bytes);
  }
}

}  // namespace kv::bench
