#include "base/socket_address.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <array>
#include <cstring>

namespace kv {

RemoteAddress RemoteAddressOf(int socket) {
  sockaddr_storage address{};
  socklen_t length = sizeof address;
  if (getpeername(socket, reinterpret_cast<sockaddr*>(&address), &length) != 0) {
    return {.text = "(disconnected)"};
  }
  if (address.ss_family == AF_UNIX) return {.text = "(Unix socket)", .local = true};
  std::array<char, INET6_ADDRSTRLEN> text{};
  if (address.ss_family == AF_INET6) {
    const in6_addr& host = reinterpret_cast<sockaddr_in6*>(&address)->sin6_addr;
    RemoteAddress remote{.text = inet_ntop(AF_INET6, &host, text.data(), text.size()),
                         .port = ntohs(reinterpret_cast<sockaddr_in6*>(&address)->sin6_port),
                         .local = IN6_IS_ADDR_LOOPBACK(&host)};
    std::memcpy(&remote.number, host.s6_addr, sizeof remote.number);
    return remote;
  }
  const in_addr& host = reinterpret_cast<sockaddr_in*>(&address)->sin_addr;
  const uint32_t number = ntohl(host.s_addr);
  return {.number = number,
          .text = inet_ntop(AF_INET, &host, text.data(), text.size()),
          .port = ntohs(reinterpret_cast<sockaddr_in*>(&address)->sin_port),
          .local = number >> 24 == IN_LOOPBACKNET};
}

}  // namespace kv
