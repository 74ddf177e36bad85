/// @file
/// Keys that exist only while their program runs.
#pragma once

#include <kvd/client.h>

namespace kvd {

/// A lease that a background thread renews. When it ends, the cluster deletes its keys.
///
/// It is thread-safe, and may outlive its Client. Copies refer to the same lease. The destructor of
/// the last copy calls Revoke unless you did, so it can block during an outage.
class Lease {
 public:
  /// Creates a lease that ends `ttl` after its last renewal. `ttl` is rounded up to seconds and to
  /// the server's minimum. The errors are those of Client. It is safe to repeat a failed call,
  /// because that leaves at most leases without keys, which expire.
  static absl::StatusOr<Lease> Grant(const Client& client, absl::Duration ttl);

  int64_t id() const;  ///< The ID for Client::Put and Op::Put.
  /// Blocks until the lease is lost, `timeout` has passed, or `stop` is requested. Returns whether
  /// it is lost, which is final. A lease is lost after Revoke, or as soon as it may have expired.
  /// If another client revokes it, the next renewal notices that, after a third of the TTL.
  bool AwaitLoss(absl::Duration timeout = absl::InfiniteDuration(),
                 const std::stop_token& stop = {}) const;
  /// Ends the lease and deletes its keys. Returns OK also if it had ended. After an error the lease
  /// may still exist, but it gets no more renewals and expires.
  absl::Status Revoke() const;

 private:
  friend class Lock;
  struct State;
  Lease() = default;
  std::shared_ptr<State> state_;
};

}  // namespace kvd
