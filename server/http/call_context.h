// The facts about a call that a service gets besides the request.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "absl/time/time.h"
#include "base/principal.h"
#include "server/runtime/fair_queue.h"
#include "server/runtime/phases.h"

namespace kv::api {

struct CallMemory;

// Tells whether a client still waits for the response: false once it has disconnected, has
// cancelled the call, or its deadline has passed. Lets long work stop early. Copies may be called
// from any thread.
class ClientWaits {
 public:
  ClientWaits() = default;  // For a call that did not come from the network: always true.
  explicit ClientWaits(std::weak_ptr<const std::atomic<bool>> cancelled)
      : cancelled_(std::move(cancelled)) {}

  bool operator()() const {
    const auto cancelled = cancelled_.lock();
    return cancelled == nullptr || !cancelled->load(std::memory_order_relaxed);
  }

 private:
  std::weak_ptr<const std::atomic<bool>> cancelled_;  // Exists until the service has responded.
};

// Who has sent a call, for logs and statistics.
struct ClientName {
  std::string_view address;
  uint16_t port = 0;
  std::string_view user;  // Empty: no login.
};

struct Call {
  ClientName client() const { return {address, port, principal.user}; }

  absl::Duration deadline = absl::InfiniteDuration();  // Time left when the call arrived.
  std::string token;            // Metadata `token`, or else `authorization` without "Bearer ".
  std::string address;          // Of the client, for the log.
  std::string common_name;      // Of the verified client certificate. Empty: there is none.
  uint16_t port = 0;            // Of the client. 0: a Unix socket.
  bool require_leader = false;  // Metadata `hasleader: true`.
  bool local = false;           // From this machine, over its loopback interface.
  bool api_version_ok = true;   // Metadata `client-api-version` is absent or UTF-8.
  Principal
      principal;  // Set before the service starts (server/services/middleware/authenticator.h).
  size_t fields_max = SIZE_MAX;  // Of one protobuf message from the client, with all nested ones.
  size_t response_bytes_max = SIZE_MAX;  // Of one encoded response that the transport can send.
  ClientWaits client_waits;
  ConnectionId connection;
  std::weak_ptr<CallMemory> memory;  // To count what a service holds (client_memory.h).
  // The service adds its times here, but only before it responds. Null for streams.
  Phases* phases = nullptr;
};

}  // namespace kv::api
