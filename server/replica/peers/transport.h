// The byte-stream interface below PeerNetwork, implemented by TcpTransport and by the simulation.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/runtime.h"
#include "base/socket_address.h"

namespace kv {

// One end of a connection. The destructor closes it. Not thread-safe.
class Pipe {
 public:
  virtual ~Pipe() = default;

  // Calls `on_event` on `loop` once initially, and then whenever the pipe becomes readable, becomes
  // writable after a short Write, or is closed. Replaces any earlier watch, even on another loop.
  // Returns false and does nothing if the loop has stopped.
  virtual bool Watch(const std::shared_ptr<LoopHandle>& loop, std::function<void()> on_event) = 0;
  virtual void Unwatch() = 0;

  // Read and Write never block. They return the number of bytes transferred, possibly 0, or nullopt
  // if the connection is closed. After a short Write, the next one must start with the unwritten
  // bytes.
  virtual std::optional<size_t> Read(char* to, size_t room) = 0;
  virtual std::optional<size_t> Write(std::string_view bytes) = 0;

  // Closes the connection. The callback `on_event` then runs at both ends.
  virtual void Shut() = 0;

  // Fails if the other end is no longer trusted. Call it about once a second.
  virtual absl::Status Check() { return absl::OkStatus(); }
  // Whether the connection uses a pre-shared key that is being rotated out. Once that key has been
  // removed, Check fails.
  virtual bool has_old_key() const { return false; }

  virtual size_t bytes() const { return 0; }  // Memory in use.
  virtual RemoteAddress origin() const = 0;
};

// The error of Transport::Dial if nothing listens at the address.
inline absl::Status ConnectionRefused() { return absl::UnavailableError("Connection refused"); }

class Transport {
 public:
  virtual ~Transport() = default;

  // Connects to "host:port", "https://host:port" or a Unix socket. Calls `dialed` once on `loop`,
  // with the connection or an error, unless the loop stops first. Thread-safe.
  using Dialed = absl::AnyInvocable<void(absl::StatusOr<std::unique_ptr<Pipe>>) &&>;
  virtual void Dial(const std::string& target, absl::Duration timeout, Loop& loop,
                    Dialed dialed) = 0;

  // Listens at `url`, and calls `accept` on `loop` with each new connection. Returns the port.
  using Accept = std::function<void(std::unique_ptr<Pipe>)>;
  virtual absl::StatusOr<int> Listen(const std::string& url, Loop& loop, Accept accept) = 0;
  virtual void StopListening() = 0;  // Call it after the loop passed to Listen has stopped.
};

}  // namespace kv
