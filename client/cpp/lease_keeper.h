// Keeps a lease alive by renewing it every third of its TTL, at any endpoint that responds. It
// stops when the lease expires, is revoked or can't be renewed in time.
//
// The remaining time is measured from when a renewal was sent, so left() reaches zero before the
// lease expires on the server. Wait() and `ended` report the loss up to a second later.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <future>
#include <thread>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "client/cpp/rpc_client.h"

namespace kv::client {

// Renews a lease once. A TTL of 0 in the response means that the lease does not exist.
CallResult<pb::LeaseKeepAliveResponse> RenewLease(RpcClient* client, int64_t id,
                                                  const CallOptions& options);

// Thread-safe. The destructor cancels the renewals. The lease is not revoked; it expires unless
// another client renews it.
class LeaseKeeper {
 public:
  struct Options {
    // A lower bound on the lease's remaining time. Zero means unknown, in which case the keeper
    // stops if its first renewal fails.
    absl::Duration left = absl::ZeroDuration();
    CallOptions call;  // The options of each renewal. The keeper may shorten the timeout.
    // Called after each renewal, on the keeper's thread. Must not destroy the keeper.
    std::function<void(const pb::LeaseKeepAliveResponse&)> renewed = nullptr;
    // Called on the keeper's thread with the result of Wait(), unless the keeper was canceled.
    std::function<void(const absl::Status&)> ended = nullptr;
  };

  // Sends the first renewal immediately. `client` must outlive the keeper.
  LeaseKeeper(RpcClient* client, int64_t id, Options options);

  // Blocks until the keeper stops. Returns NotFound if the lease does not exist, DeadlineExceeded
  // if a renewal was too late, Cancelled after Cancel(), or the error of the first renewal.
  absl::Status Wait() const { return result_.get(); }
  // Stops the renewals. The destructor waits for a renewal in flight.
  void Cancel() { thread_.request_stop(); }
  // A lower bound on the lease's remaining time. Negative if it is unknown or has run out.
  absl::Duration left() const { return absl::FromChrono(earliest_expiry_.load() - Clock::now()); }

 private:
  // Like steady_clock, but a time daemon can't slow it down, which would make left() too large.
  struct Clock {
    using duration = std::chrono::nanoseconds;
    using time_point = std::chrono::time_point<Clock, duration>;
    static time_point now();
  };

  void Run(const std::stop_token& stop);
  absl::Status RenewUntilEnd(const std::stop_token& stop);
  CallOptions RenewalOptions() const;

  // These fields are constant after construction.
  RpcClient* const client_;
  const int64_t id_;
  const Options options_;

  // Only the keeper's thread changes these fields.
  std::atomic<Clock::time_point> earliest_expiry_;  // Valid only if ttl_ is not 0.
  absl::Duration ttl_ = absl::ZeroDuration();

  std::promise<absl::Status> result_promise_;
  const std::shared_future<absl::Status> result_ = result_promise_.get_future().share();

  std::jthread thread_;  // Declared last, because the thread uses all the fields above.
};

}  // namespace kv::client
