#include "server/net/http/listen_url.h"

#include <netdb.h>
#include <netinet/in.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <climits>
#include <cstring>
#include <map>
#include <memory>
#include <set>
#include <utility>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "base/status.h"

namespace kv::api {
namespace {

constexpr int kBacklog = INT_MAX;  // The kernel lowers it to net.core.somaxconn.

// The sockets that ReserveListenUrls holds, keyed by URL with TLS turned off. The map is global
// because ports belong to the whole process.
Mutex reserved_mutex;
std::map<Url, Listeners> reserved ABSL_GUARDED_BY(reserved_mutex);

uint16_t PortOf(int socket) {
  sockaddr_storage address{};
  socklen_t length = sizeof address;
  if (getsockname(socket, reinterpret_cast<sockaddr*>(&address), &length) != 0) return 0;
  return ntohs(address.ss_family == AF_INET6 ? reinterpret_cast<sockaddr_in6*>(&address)->sin6_port
                                             : reinterpret_cast<sockaddr_in*>(&address)->sin_port);
}

// Appends a listening socket to `sockets`. Returns 0, or the errno of the failed system call.
int Listen(const sockaddr* address, socklen_t size, std::vector<Descriptor>* sockets) {
  Descriptor listener(socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  const int fd = listener.get();
  if (fd < 0) return errno;
  const int on = 1;
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  if (address->sa_family == AF_INET6) setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on);
  if (bind(fd, address, size) != 0 || listen(fd, kBacklog) != 0) return errno;
  sockets->push_back(std::move(listener));
  return 0;
}

// Whether `error` means that this machine lacks the address or its family, such as IPv6.
bool IsAbsent(int error) { return error == EAFNOSUPPORT || error == EADDRNOTAVAIL; }

absl::Status CannotListen(const Url& url, int error) {
  const char* hint = "";
  if (error == EADDRINUSE) {
    hint = "; stop the process that is using this port, or choose another port";
  } else if (error == EADDRNOTAVAIL) {
    hint = "; no network interface on this host has that address";
  } else if (error == EACCES && !url.is_unix()) {
    hint = "; ports below 1024 require root or CAP_NET_BIND_SERVICE";
  }
  return Unavailable("cannot listen on {}: {}{}", url.Text(), std::strerror(error), hint);
}

absl::StatusOr<Listeners> OpenUnixSocket(const Url& url) {
  const std::optional<sockaddr_un> unix_address = UnixAddress(url);
  if (!unix_address) return CannotListen(url, ENAMETOOLONG);
  const sockaddr_un& path = *unix_address;
  const auto* address = reinterpret_cast<const sockaddr*>(&path);
  const Descriptor probe(socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  struct stat file{};
  if (lstat(path.sun_path, &file) == 0) {
    // A socket file that refuses connections was left behind by a dead process and can be removed.
    const bool is_stale = S_ISSOCK(file.st_mode) &&
                          connect(probe.get(), address, sizeof path) != 0 && errno == ECONNREFUSED;
    if (!is_stale) {
      return Unavailable(
          "cannot listen on {}: the file exists and is either in use by another process or not a "
          "socket; stop that process, or choose another path",
          url.Text());
    }
    unlink(path.sun_path);
  }
  Listeners listeners;
  const int error = Listen(address, sizeof path, &listeners.sockets);
  if (error != 0) return CannotListen(url, error);
  return listeners;
}

}  // namespace

std::optional<sockaddr_un> UnixAddress(const Url& url) {
  sockaddr_un address{.sun_family = AF_UNIX, .sun_path = {}};
  if (url.host.size() >= sizeof address.sun_path) return std::nullopt;
  url.host.copy(address.sun_path, sizeof address.sun_path - 1);
  return address;
}

void SetPort(sockaddr* address, uint16_t port) {
  if (address->sa_family == AF_INET6) {
    reinterpret_cast<sockaddr_in6*>(address)->sin6_port = htons(port);
  } else {
    reinterpret_cast<sockaddr_in*>(address)->sin_port = htons(port);
  }
}

absl::StatusOr<Url> ParseListenUrl(std::string_view text) {
  absl::StatusOr<Url> url = ParseUrlOrSocket(text, 0);
  if (url.ok() && url->scheme != Url::Scheme::kNone) return url;
  return InvalidArgument(
      "cannot listen on {}: expected http://HOST:PORT, https://HOST:PORT or unix:///PATH, for "
      "example http://127.0.0.1:2379",
      text);
}

absl::StatusOr<Listeners> OpenListeners(const Url& url) {
  {
    const MutexLock lock(reserved_mutex);
    if (auto found = reserved.extract(url.WithTls(false))) return std::move(found.mapped());
  }
  if (url.is_unix()) return OpenUnixSocket(url);
  addrinfo hints{};
  hints.ai_socktype = SOCK_STREAM;
  hints.ai_flags = AI_PASSIVE;
  addrinfo* found = nullptr;
  // As in etcd, either wildcard (0.0.0.0 or ::) listens on both IPv4 and IPv6, because a Kubernetes
  // pod may have an address of either family.
  const bool is_wildcard = url.host == "0.0.0.0" || url.host == "::";
  const char* host = is_wildcard ? nullptr : url.host.c_str();
  const char* service = is_wildcard ? "0" : nullptr;
  if (const int error = getaddrinfo(host, service, &hints, &found); error != 0) {
    return InvalidArgument("cannot listen on {}: cannot resolve the host name: {}", url.Text(),
                           gai_strerror(error));
  }
  const std::unique_ptr<addrinfo, void (*)(addrinfo*)> addresses(found, freeaddrinfo);
  Listeners listeners{.sockets = {}, .port = url.port};
  int absent_error = EADDRNOTAVAIL;
  std::set<std::string> seen;  // The hosts file may list an address twice.
  for (addrinfo* address = found; address != nullptr; address = address->ai_next) {
    const auto* bytes = reinterpret_cast<const char*>(address->ai_addr);
    if (!seen.emplace(bytes, address->ai_addrlen).second) continue;
    SetPort(address->ai_addr, listeners.port);
    const int error = Listen(address->ai_addr, address->ai_addrlen, &listeners.sockets);
    if (error == 0) {
      // If the kernel chose the port, the remaining addresses must use the same one.
      listeners.port = PortOf(listeners.sockets.back().get());
    } else if (IsAbsent(error)) {
      absent_error = error;
    } else {
      return CannotListen(url, error);
    }
  }
  if (listeners.sockets.empty()) return CannotListen(url, absent_error);
  return listeners;
}

absl::Status CheckListenUrls(const std::vector<std::string>& urls) {
  std::vector<Listeners> open;  // Kept open to detect conflicts between the URLs.
  for (const std::string& text : urls) {
    ASSIGN_OR_RETURN(const Url url, ParseListenUrl(text));
    ASSIGN_OR_RETURN(open.emplace_back(), OpenListeners(url));
  }
  return absl::OkStatus();
}

absl::Status ReserveListenUrls(const std::vector<std::string>& urls) {
  for (const std::string& text : urls) {
    ASSIGN_OR_RETURN(const Url url, ParseListenUrl(text));
    ASSIGN_OR_RETURN(Listeners listeners, OpenListeners(url));
    // Don't reserve an ephemeral port, because no client can know it yet.
    if (url.port == 0 && !url.is_unix()) continue;
    const MutexLock lock(reserved_mutex);
    reserved[url.WithTls(false)] = std::move(listeners);
  }
  return absl::OkStatus();
}

}  // namespace kv::api
