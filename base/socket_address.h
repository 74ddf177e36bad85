// The machine at the other end of a connected socket.
#pragma once

#include <cstdint>
#include <string>

namespace kv {

struct RemoteAddress {
  // Tells machines apart, to count what each uses: an IPv4 address, the network (/64) of an IPv6
  // address, or 0.
  uint64_t number = 0;
  std::string text = {};  // For messages. Without the port.
  uint16_t port = 0;
  bool local = false;  // On this machine, over a loopback address or a Unix socket.
};

RemoteAddress RemoteAddressOf(int socket);

}  // namespace kv
