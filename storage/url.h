// URLs that name a port of a member: http://host:port or https://host:port, without a path. Clients
// on the same machine can also use a Unix socket: unix:///path.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"

namespace kv {

struct Url {
  enum class Scheme { kNone, kHttp, kHttps, kUnix };

  // In lower case. An IPv6 address has no brackets here. For kUnix, the path of the socket.
  std::string host;
  uint16_t port = 0;
  Scheme scheme = Scheme::kHttp;

  std::string HostPort() const;  // host:port, with brackets around an IPv6 address.
  std::string Text() const;      // http://host:port or unix:///path
  friend auto operator<=>(const Url&, const Url&) = default;
};

// Parses a URL or a plain host:port (Scheme::kNone). A slash at the end is ignored. `port_min` is 0
// where the system may choose the port. An error only says what is wrong, for example "has no
// port"; the caller adds the URL and the form that it expects.
absl::StatusOr<Url> ParseUrl(std::string_view text, uint16_t port_min = 1);
// The same for a URL at which clients are served, which may name a Unix socket.
absl::StatusOr<Url> ParseClientUrl(std::string_view text, uint16_t port_min = 1);

}  // namespace kv
