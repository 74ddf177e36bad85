#include "server/net/http/socket.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

namespace kv::api {
namespace {

// The delay after accept fails.
constexpr absl::Duration kAcceptRetryDelay = absl::Milliseconds(100);

struct Accepting : std::enable_shared_from_this<Accepting> {
  Accepting(Descriptor socket, OnAccept callback)
      : listener(std::move(socket)), accept(std::move(callback)) {}

  void AcceptAll(EventLoop& loop) {
    while (!paused) {
      Descriptor socket(accept4(listener.get(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
      if (socket.get() >= 0) {
        accept(std::move(socket));
      } else if (errno == EAGAIN) {
        return;
      } else if (errno != ECONNABORTED && errno != EINTR) {
        accept(absl::ResourceExhaustedError(std::strerror(errno)));
        paused = true;
        loop.PostAfter(kAcceptRetryDelay, [weak = weak_from_this(), &loop] {
          if (const auto self = weak.lock()) {
            self->paused = false;
            self->AcceptAll(loop);
          }
        });
      }
    }
  }

  const Descriptor listener;
  const OnAccept accept;
  bool paused = false;
  std::unique_ptr<SocketWatch> watch;  // Must be destroyed before `listener`.
};

}  // namespace

std::shared_ptr<void> AcceptOn(EventLoop& loop, Descriptor listener, OnAccept accept) {
  auto self = std::make_shared<Accepting>(std::move(listener), std::move(accept));
  self->watch =
      loop.Watch(self->listener.get(), [raw = self.get(), &loop] { raw->AcceptAll(loop); });
  return self;
}

Socket::Socket(tls::Established connection)
    : descriptor_(std::move(connection.socket)), tls_(std::move(connection.stream)) {
  SetOption(IPPROTO_TCP, TCP_NODELAY, 1);
  // Enable TCP keepalive with etcd's intervals. It stops a NAT or firewall from silently dropping
  // the connection of an idle watch, and it detects clients that have disappeared.
  SetOption(IPPROTO_TCP, TCP_KEEPIDLE, 30);
  SetOption(IPPROTO_TCP, TCP_KEEPINTVL, 15);
  SetOption(SOL_SOCKET, SO_KEEPALIVE, 1);
}

void Socket::SetOption(int level, int option, int value) {
  setsockopt(fd(), level, option, &value, sizeof value);
}

Socket::Input Socket::Read(std::span<char> buffer, std::string& decrypted) {
  const ssize_t got = recv(fd(), buffer.data(), buffer.size(), 0);
  if (got <= 0) return {.ended = got == 0 || (errno != EAGAIN && errno != EINTR)};
  const std::string_view received(buffer.data(), static_cast<size_t>(got));
  if (tls_ == nullptr) return {.bytes = received, .received = received.size()};
  const bool open = tls_->Decrypt(received, decrypted);
  return {.bytes = decrypted, .received = received.size(), .ended = !open};
}

std::optional<size_t> Socket::Write(std::string_view bytes, bool last) {
  if (tls_ == nullptr) return Send(bytes);
  if (!tls_->Encrypt(bytes)) return std::nullopt;
  if (last) tls_->Close();
  return Send(tls_->TakeOutput());
}

std::optional<size_t> Socket::Send(std::string_view bytes) {
  if (bytes.empty()) return 0;
  const ssize_t sent = send(fd(), bytes.data(), bytes.size(), MSG_NOSIGNAL);
  if (sent < 0 && errno != EAGAIN && errno != EINTR) return std::nullopt;
  const auto taken = static_cast<size_t>(std::max<ssize_t>(sent, 0));
  std::string(bytes.substr(taken)).swap(unsent_);  // Unlike assignment, frees the old buffer.
  return taken;
}

void Socket::Shut() {
  if (unsent_.empty()) Write({}, /*last=*/true);
  shutdown(fd(), SHUT_RDWR);
}

}  // namespace kv::api
