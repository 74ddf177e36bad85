// URLs that name a port of a member: http://host:port or https://host:port, without a path. On the
// same machine, a port can also be a Unix socket: unix://PATH, or unixs://PATH with TLS.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"

namespace kv {

struct Url {
  enum class Scheme { kNone, kHttp, kHttps, kUnix, kUnixs };

  // In lower case. An IPv6 address has no brackets here. For a Unix socket, its path.
  std::string host;
  uint16_t port = 0;
  Scheme scheme = Scheme::kHttp;

  std::string HostPort() const;  // host:port, with brackets around an IPv6 address.
  std::string Text() const;      // http://host:port or unix:///path

  bool is_unix() const { return scheme == Scheme::kUnix || scheme == Scheme::kUnixs; }
  bool has_tls() const { return scheme == Scheme::kHttps || scheme == Scheme::kUnixs; }
  Url WithTls(bool tls) const;  // The same address, with the scheme for TLS or without it.
  // The name that a certificate must have. For unixs://localhost:2380 it is localhost, as in etcd.
  std::string TlsName() const;
  bool IsLocal() const;  // Whether only this machine reaches it: loopback, or a Unix socket.

  friend auto operator<=>(const Url&, const Url&) = default;
};

std::vector<std::string> Texts(const std::vector<Url>& urls);

// Parses a URL or a plain host:port (Scheme::kNone). A slash at the end is ignored. `port_min` is 0
// where the system may choose the port. An error only says what is wrong, for example "has no
// port"; the caller adds the URL and the form that it expects.
absl::StatusOr<Url> ParseUrl(std::string_view text, uint16_t port_min = 1);
// The same, but it also accepts a Unix socket: unix:PATH or unix://PATH, likewise with unixs. A
// path without a leading slash is relative to the working directory, even if it looks like
// host:port.
absl::StatusOr<Url> ParseUrlOrSocket(std::string_view text, uint16_t port_min = 1);

}  // namespace kv
