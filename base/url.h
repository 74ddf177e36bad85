// Member URLs: http://host:port or https://host:port, without a path. Local connections can also
// use a Unix socket: unix://PATH, or unixs://PATH with TLS.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"

namespace kv {

struct Url {
  enum class Scheme { kNone, kHttp, kHttps, kUnix, kUnixs };

  // The host in lower case, or the path of a Unix socket. An IPv6 address has no brackets here, and
  // may end with a zone, which keeps its case: fe80::1%eth0. A URL writes that % as %25.
  std::string host;
  uint16_t port = 0;
  Scheme scheme = Scheme::kHttp;

  std::string HostPort() const;  // Returns host:port, with brackets around an IPv6 address.
  std::string Text() const;      // Returns the whole URL, such as http://host:port or unix:///path.

  bool is_unix() const { return scheme == Scheme::kUnix || scheme == Scheme::kUnixs; }
  bool has_tls() const { return scheme == Scheme::kHttps || scheme == Scheme::kUnixs; }
  Url WithTls(bool tls) const;  // Returns the same address with TLS turned on or off.
  // Returns the host name that the server's certificate must match. If the path of a Unix socket
  // looks like host:port, that host is used, as in etcd. Other Unix sockets use "localhost".
  std::string TlsName() const;
  bool IsLocal() const;  // Whether the URL names a loopback address or a Unix socket.

  friend auto operator<=>(const Url&, const Url&) = default;
};

std::vector<std::string> UrlStrings(const std::vector<Url>& urls);

// Parses a URL or a plain host:port (Scheme::kNone), ignoring a trailing slash. Pass 0 as
// `port_min` to allow a system-assigned port. Error messages only describe the problem, such as
// "has no port"; the caller adds the URL and the expected form.
absl::StatusOr<Url> ParseUrl(std::string_view text, uint16_t port_min = 1);
// Like ParseUrl, but also accepts a Unix socket: unix[s]:PATH or unix[s]://PATH. A path without a
// leading slash is relative to the working directory, even if it looks like host:port.
absl::StatusOr<Url> ParseUrlOrSocket(std::string_view text, uint16_t port_min = 1);

}  // namespace kv
