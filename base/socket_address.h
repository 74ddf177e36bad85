// The machine at the other end of a connected socket.
#pragma once

#include <cstdint>
#include <string>

namespace kv {

struct RemoteAddress {
  // Identifies the machine for per-machine limits: its IPv4 address, its IPv6 network (/64), or 0.
  uint64_t number = 0;
  std::string text = {};  // The address as messages show it, without the port.
  uint16_t port = 0;
  bool local = false;  // Whether the connection uses a loopback address or a Unix socket.
};

RemoteAddress RemoteAddressOf(int socket);

}  // namespace kv
