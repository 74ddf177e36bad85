#include "base/socket_address.h"

#include <arpa/inet.h>
#include <ifaddrs.h>
#include <netdb.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <array>
#include <cstring>
#include <memory>

#include "base/descriptor.h"

namespace kv {
namespace {

// Parses an IP address, and returns null if `ip` is a host name. The result has a dummy port (9),
// so that it can be passed to connect().
std::unique_ptr<addrinfo, void (*)(addrinfo*)> ParseNumericHost(const std::string& ip) {
  addrinfo hints{};
  hints.ai_flags = AI_NUMERICHOST;
  addrinfo* found = nullptr;
  return {getaddrinfo(ip.c_str(), "9", &hints, &found) == 0 ? found : nullptr, freeaddrinfo};
}

// Formats `address` as text. Returns "" unless it has the same address family as `like`.
std::string NumericHost(const sockaddr* address, const addrinfo& like) {
  std::array<char, NI_MAXHOST> text{};
  if (address == nullptr || address->sa_family != like.ai_family) return {};
  getnameinfo(address, like.ai_addrlen, text.data(), text.size(), nullptr, 0, NI_NUMERICHOST);
  return text.data();
}

}  // namespace

// Searches the network interfaces instead of trying bind(), which accepts any address if
// ip_nonlocal_bind is set.
bool IsOwnAddress(const std::string& ip) {
  const auto wanted = ParseNumericHost(ip);
  ifaddrs* all = nullptr;
  if (wanted == nullptr || getifaddrs(&all) != 0) return false;
  bool found = false;
  for (const ifaddrs* each = all; each != nullptr && !found; each = each->ifa_next) {
    found = NumericHost(each->ifa_addr, *wanted) == NumericHost(wanted->ai_addr, *wanted);
  }
  freeifaddrs(all);
  return found;
}

std::string SourceAddressFor(const std::string& ip) {
  const auto to = ParseNumericHost(ip);
  if (to == nullptr) return {};
  // Connecting a UDP socket sends nothing, but makes the kernel choose a source address.
  const Descriptor probe(socket(to->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  sockaddr_storage storage{};
  auto* from = reinterpret_cast<sockaddr*>(&storage);
  socklen_t length = sizeof storage;
  if (connect(probe.get(), to->ai_addr, to->ai_addrlen) != 0) return {};
  return getsockname(probe.get(), from, &length) == 0 ? NumericHost(from, *to) : "";
}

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
