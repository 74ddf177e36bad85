// The implementation of kvd::Client, which the library and kvctl use to send protobuf requests.
#pragma once

#include <kvd/client.h>

#include <atomic>
#include <chrono>
#include <optional>

#include "client/cpp/rpc_client.h"

namespace kv::client {

// How soon a call leaves a hung member, however long its timeout is.
inline constexpr absl::Duration kFirstAttemptTimeout = absl::Seconds(2);

// Thread-safe.
struct Backend {
  static const Backend& Of(const kvd::Client& client) { return *client.backend_; }
  kvd::Client ToClient() &&;

  // Sends a request and waits for the response. If a failed write may have taken effect,
  // kvd::OutcomeUnknown is true for the returned error.
  template <typename Request, typename Response>
  absl::StatusOr<Response> Call(const Method<Request, Response>& method, const Request& request,
                                const std::optional<CallOptions>& options = std::nullopt) const {
    CallResult<Response> answer = rpc->CallAndWait(method, request, options.value_or(call));
    if (!answer.ok()) return ErrorOf(answer.status, answer.outcome, answer.endpoint);
    if constexpr (requires { answer.response.header(); }) {
      *cluster_id = answer.response.header().cluster_id();
    } else if (answer.response.cluster_id() != 0) {
      *cluster_id = answer.response.cluster_id();
    }
    return std::move(answer.response);
  }
  static absl::Status ErrorOf(const absl::Status& error, WriteOutcome outcome,
                              const std::string& endpoint);
  // Calls `each` for every response that has events. The result means the same as that of
  // kvd::Client::Watch.
  absl::Status Watch(pb::WatchCreateRequest request, const std::stop_token& stop,
                     const std::function<bool(const pb::WatchResponse&)>& each) const;
  // Like kvd::WatchLeader. Each response contains the leader's key, or none if there is no leader.
  absl::Status WatchLeader(const std::string& name, const std::stop_token& stop,
                           const std::function<bool(const pb::RangeResponse&)>& each) const;

  std::unique_ptr<RpcClient> rpc;
  CallOptions call;
  std::function<void(const absl::Status&)> on_outage = nullptr;  // See Watcher::OnOutage.
  // Whether a lock is lost when the cluster ID changes, which invalidates its fence. kvctl uses no
  // fences, so it keeps a lock whose key was restored.
  bool restore_ends_locks = false;
  // The cluster ID in the most recent response. A new watch assumes that its start revision came
  // from that cluster. This lets it detect a restore from backup, which changes the ID, even if the
  // restore happened before the watch connected.
  std::unique_ptr<std::atomic<uint64_t>> cluster_id = std::make_unique<std::atomic<uint64_t>>(0);
  // After the cluster has refused a session, writes don't ask for another one before this time.
  using Time = std::chrono::steady_clock::time_point;
  std::unique_ptr<std::atomic<Time>> ask_for_session_at = std::make_unique<std::atomic<Time>>();
};

template <typename Request = pb::RangeRequest>
Request RequestFor(const kvd::KeyRange& range) {
  Request request;
  request.set_key(range.begin);
  request.set_range_end(range.end);
  return request;
}
pb::TxnRequest ToProto(const kvd::Txn& txn);
kvd::KeyValue FromProto(mvccpb::KeyValue kv);
// Returns a request for a lock's oldest key, which belongs to the client that holds the lock. The
// count in the response includes the keys of waiting clients.
pb::RangeRequest LockHolderRequest(const std::string& name);

}  // namespace kv::client
