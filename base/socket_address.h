// The addresses of this machine, and of the machine at the other end of a connected socket.
#pragma once

#include <cstdint>
#include <string>

namespace kv {

struct RemoteAddress {
  // The key for per-host limits: the IPv4 address, the IPv6 /64 network, or 0 if there is neither.
  uint64_t number = 0;
  std::string text = {};  // The printable address, without the port.
  uint16_t port = 0;
  bool local = false;  // Whether the connection uses a loopback address or a Unix socket.
};

RemoteAddress RemoteAddressOf(int socket);

// Whether a network interface of this machine has the IP address `ip`. False for a host name.
bool IsOwnAddress(const std::string& ip);
// Returns the IP address from which this machine would connect to `ip`. It sends no packet.
// Returns an empty string if `ip` is a host name, or if there is no route.
std::string SourceAddressFor(const std::string& ip);

}  // namespace kv
