// Non-blocking sockets for the client and peer ports: accepting connections, and reading and
// writing with or without TLS.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "base/descriptor.h"
#include "base/runtime/event_loop.h"
#include "server/net/tls/handshaker.h"

namespace kv::api {

// Calls `accept` on `loop` for each new connection until the returned handle is destroyed, which
// must happen on the loop or after it has stopped. If the process runs out of file descriptors or
// memory, `accept` gets an error and accepting pauses briefly.
using OnAccept = std::function<void(absl::StatusOr<Descriptor>)>;
[[nodiscard]] std::shared_ptr<void> AcceptOn(EventLoop& loop, Descriptor listener, OnAccept accept);

// A connected socket. The destructor closes it. Not thread-safe.
class Socket {
 public:
  explicit Socket(tls::Established connection);

  struct Input {
    std::string_view bytes = {};  // The input, decrypted if the socket uses TLS.
    size_t received = 0;          // How many bytes the kernel has delivered.
    bool ended = false;           // The connection closed or failed after `bytes`.
  };
  // Calls recv once. Input::bytes points into `buffer`, or into `decrypted` if the socket uses TLS.
  // `decrypted` must be empty on entry.
  Input Read(std::span<char> buffer, std::string& decrypted);

  // Write sends `bytes` and buffers whatever the kernel doesn't accept. With `last`, it also ends
  // the TLS session. While unsent_bytes() > 0, call Flush instead. Both return the number of bytes
  // sent, or nullopt on error.
  std::optional<size_t> Write(std::string_view bytes, bool last = false);
  std::optional<size_t> Flush() { return Send(unsent_); }
  size_t unsent_bytes() const { return unsent_.size(); }

  void SetOption(int level, int option, int value);  // Calls setsockopt, and ignores errors.
  void Shut();                                       // Ends the connection in both directions.

  int fd() const { return descriptor_.get(); }
  tls::Stream* tls() const { return tls_.get(); }  // Null without TLS.
  // The memory that this socket's buffers and TLS state use.
  size_t bytes() const { return unsent_.size() + (tls_ ? tls::Stream::kBytes : 0); }

 private:
  std::optional<size_t> Send(std::string_view bytes);

  const Descriptor descriptor_;
  const std::unique_ptr<tls::Stream> tls_;
  std::string unsent_;  // With TLS, these bytes are already encrypted.
};

}  // namespace kv::api
