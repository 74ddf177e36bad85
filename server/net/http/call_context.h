// The per-call context that a service receives with each request: caller, deadline and limits.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/principal.h"
#include "base/runtime/fair_queue.h"
#include "base/runtime/phases.h"
#include "server/net/http/trace_parent.h"

namespace kv::api {

struct CallMemory;

// A cancellation check that lets long-running work stop early. Returns false once the client has
// disconnected or cancelled the call, or the deadline has passed. Copies can be used on any thread.
class ClientWaits {
 public:
  ClientWaits() = default;  // Always returns true, for calls that did not come from the network.
  explicit ClientWaits(std::weak_ptr<const std::atomic<bool>> cancelled)
      : cancelled_(std::move(cancelled)) {}

  bool operator()() const {
    const auto cancelled = cancelled_.lock();
    return cancelled == nullptr || !cancelled->load(std::memory_order_relaxed);
  }

 private:
  std::weak_ptr<const std::atomic<bool>> cancelled_;  // Valid until the service responds.
};

// The sender of a call, for logs and statistics.
struct ClientName {
  std::string_view address;
  uint16_t port = 0;
  std::string_view user;  // Empty if the client is not authenticated.
};

// gRPC custom metadata. Values are in wire format, which is base64 if the key ends in "-bin". On
// the connection's loop, a service may add `headers` until it sends its first message and
// `trailers` until it sends its status. Their keys must be lowercase string literals.
struct CustomMetadata {
  // The request headers, except those that are parsed into fields of Call.
  std::multimap<std::string, std::string> request;
  std::vector<std::pair<std::string_view, std::string>> headers;
  std::vector<std::pair<std::string_view, std::string>> trailers;
};

struct Call {
  ClientName client() const { return {address, port, principal.user}; }

  absl::Duration timeout = absl::InfiniteDuration();  // Time left when the call arrived.
  // The `token` header or, if that is absent, the `authorization` header without "Bearer ".
  std::string token;
  std::string address;           // The client's address, for the log.
  std::string common_name;       // The name in the verified client certificate, if there is one.
  uint16_t port = 0;             // The client's port, or 0 for a Unix socket.
  bool require_leader = false;   // The client has sent the metadata `hasleader: true`.
  bool local = false;            // The client has connected over the loopback interface.
  bool anonymous = false;        // The connection had not authenticated when the call arrived.
  bool api_version_ok = true;    // Metadata `client-api-version` is absent or UTF-8.
  bool long_running = false;     // Set by a service to extend the server-side timeout.
  Principal principal;           // Set by the Authenticator before the service starts.
  size_t fields_max = SIZE_MAX;  // The most protobuf fields in a request, counting nested ones.
  size_t response_bytes_max = SIZE_MAX;  // The largest response that the transport can send.
  ClientWaits client_waits;
  ConnectionId connection;
  TraceParent trace_parent = {};
  std::weak_ptr<CallMemory> memory;  // The account for memory that a service holds (HeldMemory).
  // The service records the durations of its phases here, before it responds. Null for streams.
  Phases* phases = nullptr;
  std::shared_ptr<CustomMetadata> metadata;  // Set only if RpcMethod::has_metadata is true.
};

}  // namespace kv::api
