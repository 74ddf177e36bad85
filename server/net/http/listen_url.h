// Opens listening sockets for the URLs given on the command line.
#pragma once

#include <sys/socket.h>
#include <sys/un.h>

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/descriptor.h"
#include "base/url.h"

namespace kv::api {

// Parses http://host:port, https://host:port or a Unix socket. Port 0 lets the system choose.
absl::StatusOr<Url> ParseListenUrl(std::string_view text);

void SetPort(sockaddr* address, uint16_t port);          // `address` must be IPv4 or IPv6.
std::optional<sockaddr_un> UnixAddress(const Url& url);  // Returns nullopt if the path is too long.

// OpenListeners opens a non-blocking listening socket on each address of `url.host`, without
// SO_REUSEPORT. If the port is 0, the kernel picks one port for all of them. An existing Unix
// socket file is replaced if no process listens on it.
struct Listeners {
  std::vector<Descriptor> sockets;
  uint16_t port = 0;
};
absl::StatusOr<Listeners> OpenListeners(const Url& url);

// Opens the listening sockets and closes them again: an early check for ports that are in use.
absl::Status CheckListenUrls(const std::vector<std::string>& urls);
// Like CheckListenUrls, but keeps the sockets open until OpenListeners is called for the same URL.
// Early clients then wait in the listen backlog instead of getting "connection refused", which
// would make gRPC back off for seconds.
absl::Status ReserveListenUrls(const std::vector<std::string>& urls);

}  // namespace kv::api
