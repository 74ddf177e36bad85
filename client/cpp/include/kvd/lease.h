/// @file
/// Leases, for keys that exist only while your program is running.
#pragma once

#include <kvd/client.h>

namespace kvd {

/// A lease renewed by a background thread. Its keys are deleted when it expires or is revoked.
///
/// It is thread-safe, and may outlive its Client. Copies refer to the same lease. The destructor of
/// the last copy calls Revoke if you haven't, so it can block during an outage.
class Lease {
 public:
  /// Creates a lease that expires `ttl` after its last renewal. `ttl` is rounded up to whole
  /// seconds and to the server's minimum. Fails with the same errors as Client. Retrying is safe,
  /// because a failed call leaves at most some empty leases, which expire.
  static absl::StatusOr<Lease> Grant(const Client& client, absl::Duration ttl);

  int64_t id() const;  ///< The ID for Client::Put and Op::Put.
  /// Blocks until the lease is lost, `timeout` has passed, or `stop` is requested. Returns whether
  /// it is lost, which is final. A lease is lost after Revoke, or as soon as it may have expired.
  /// If another client revokes it, the next renewal detects that within a third of the TTL.
  bool AwaitLoss(absl::Duration timeout = absl::InfiniteDuration(),
                 const std::stop_token& stop = {}) const;
  /// A lower bound on the time until the lease expires if no further renewal succeeds. It is zero
  /// once the lease is lost.
  absl::Duration TimeLeft() const;
  /// Revokes the lease and deletes its keys. Succeeds if the lease is already gone. After an error
  /// the lease may still exist, but it is no longer renewed and will expire.
  absl::Status Revoke() const;

 private:
  friend class Lock;
  struct State;
  Lease() = default;
  std::shared_ptr<State> state_;
};

}  // namespace kvd
