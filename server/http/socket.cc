#include "server/http/socket.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <utility>

namespace kv::api {

Socket::Socket(tls::Established connection)
    : descriptor_(std::move(connection.socket)), tls_(std::move(connection.stream)) {
  const int on = 1;
  setsockopt(fd(), IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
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
  std::string(bytes.substr(taken)).swap(unsent_);  // An assignment would keep the memory.
  return taken;
}

void Socket::Shut() {
  if (unsent_.empty()) Write({}, /*last=*/true);
  shutdown(fd(), SHUT_RDWR);
}

}  // namespace kv::api
