// What all calls and streams of an RpcClient share: the endpoints, credentials and sessions.
#pragma once

#include <grpcpp/client_context.h>
#include <sys/types.h>

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "client/cpp/endpoint.h"
#include "client/cpp/grpc_lifetime.h"
#include "client/cpp/grpc_types.h"
#include "client/cpp/rpc_client.h"

namespace kv::client {

// The longest pause after a round over all endpoints. It doubles from the minimum to the maximum.
inline constexpr auto kBackoffMin = std::chrono::milliseconds(25);
inline constexpr auto kBackoffMax = std::chrono::milliseconds(500);

// Accepts only printable ASCII, because gRPC aborts the process on other bytes in a header.
absl::Status CheckToken(const std::string& token);

struct RpcClient::State {
  GrpcUser grpc_user;  // First, so that it outlives the channels.
  Options options;
  std::vector<std::unique_ptr<Endpoint>> endpoints;
  std::atomic<size_t> current = 0;          // The endpoint that calls start with.
  std::atomic<bool> has_succeeded = false;  // Whether any call has succeeded.

  std::mutex mutex;  // Guards the fields below.
  std::string token;
  Clock::time_point reread_token_at;
  std::string password;
  bool authentication_off = false;  // A server reported that authentication is disabled.
  std::vector<kvd::v1::WriteId> idle_sessions;  // Each with the sequence number of its last write.
  pid_t sessions_pid = 0;                       // The process that has opened them.
  size_t calls = 0;                             // The number of calls in flight.
  std::condition_variable drained;

  // Moves on to the next endpoint, unless another call already has.
  void FailOverFrom(size_t endpoint) {
    current.compare_exchange_strong(endpoint, (endpoint + 1) % endpoints.size());
  }

  // Fails over after an error on `channel`, and also replaces it if Options::reconnects is set.
  void Leave(size_t endpoint, const grpc::Channel& channel) {
    FailOverFrom(endpoint);
    if (options.reconnects) endpoints[endpoint]->Reconnect(channel);
  }

  // Returns the identity for a new write, unless all sessions are in use.
  std::optional<kvd::v1::WriteId> TakeSession();
  void ReturnSession(kvd::v1::WriteId last_write);

  // If there are other endpoints, turns "not supported for learner" into Unavailable,
  // so that calls and streams fail over. Otherwise makes sure that it isn't Unavailable.
  absl::Status StatusFrom(const absl::Status& status) const;

  bool TokenIsStale(const absl::Status& status) const;
  // Clears the rejected token, unless another call has already replaced it.
  void ForgetToken(const std::string& rejected);
  // Adds the auth token, if there is one, to the metadata of `context`, and returns the token.
  std::string AddToken(grpc::ClientContext* context);
  std::string RereadPassword();
};

}  // namespace kv::client
