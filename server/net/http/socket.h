// The sockets of the client port and the peer port: how they accept connections, and how they move
// bytes, with or without TLS. No function blocks.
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

// Passes each connection of `listener` to `accept`, on `loop`, until the result is destroyed.
// Destroy it on the loop, or after the loop has stopped. `accept` gets an error if the process is
// out of files or memory. Connections then wait in the kernel's queue for a moment.
using OnAccept = std::function<void(absl::StatusOr<Descriptor>)>;
[[nodiscard]] std::shared_ptr<void> AcceptOn(EventLoop& loop, Descriptor listener, OnAccept accept);

// A connected socket. The destructor closes it. Not thread-safe.
class Socket {
 public:
  explicit Socket(tls::Established connection);

  struct Input {
    std::string_view bytes = {};  // The decrypted input.
    size_t received = 0;          // How many bytes the kernel has delivered.
    bool ended = false;           // Nothing follows `bytes`.
  };
  // Calls recv once. The result points into `buffer`, or with TLS into `decrypted` (pass it empty).
  Input Read(std::span<char> buffer, std::string& decrypted);

  // Write sends `bytes`, and keeps what the kernel does not take. While bytes are unsent, call
  // Flush instead. Both return how many bytes the kernel took, or nullopt after a failure.
  std::optional<size_t> Write(std::string_view bytes, bool last = false);
  std::optional<size_t> Flush() { return Send(unsent_); }
  size_t unsent_bytes() const { return unsent_.size(); }

  void SetOption(int level, int option, int value);  // Calls setsockopt, and ignores errors.
  void Shut();                                       // Ends the connection in both directions.

  int fd() const { return descriptor_.get(); }
  tls::Stream* tls() const { return tls_.get(); }  // Null without TLS.
  size_t bytes() const { return unsent_.size() + (tls_ ? tls::Stream::kBytes : 0); }

 private:
  std::optional<size_t> Send(std::string_view bytes);

  const Descriptor descriptor_;
  const std::unique_ptr<tls::Stream> tls_;
  std::string unsent_;  // With TLS, these bytes are already encrypted.
};

}  // namespace kv::api
