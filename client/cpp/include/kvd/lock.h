/// @file
/// Locks and leader elections, compatible with those of kvctl, etcdctl and etcd's Go client.
#pragma once

#include <kvd/lease.h>

namespace kvd {

/// How to wait for a lock, and how to hold it.
struct LockOptions {
  std::string value = {};                  ///< What WatchLeader() shows, such as your address.
  absl::Duration ttl = absl::Seconds(10);  ///< How long the lock outlives a holder that has died.
  absl::Duration wait = absl::InfiniteDuration();  ///< How long to wait for others. May be zero.
  std::stop_token stop = {};                       ///< Ends the wait. It does not release a lock.
};

/// A lock that this program has acquired. An election is a lock whose holder is the leader.
///
/// A program can lose its lock at any time, for example while it is paused, so guard each write
/// with fence, StillHeld or fencing_token. A Lock is thread-safe, and may outlive its Client.
/// Copies refer to the same lock. The destructor of the last copy calls Release if you haven't.
class Lock {
 public:
  /// Waits for the lock, which is granted in arrival order and is not reentrant. Each caller gets
  /// its own lease and a key under `name/`, so keep other keys and locks out of that prefix.
  ///
  /// Fails with `AlreadyExists` if another caller is still ahead after LockOptions::wait, with
  /// `Cancelled` after LockOptions::stop, with `Aborted` if the caller's lease or key is lost, or
  /// with an error of Client. Retrying is safe, and a leftover key expires after the TTL.
  static absl::StatusOr<Lock> Acquire(const Client& client, const std::string& name,
                                      const LockOptions& options = {});

  const std::string& key() const;  ///< The key of this holder.
  const Lease& lease() const;      ///< Its lease, for keys that should be deleted with the lock.
  /// A number that increases with each holder: the KeyValue::create_revision of key(). Send it with
  /// every write to another system, which must reject it after seeing a larger one.
  Revision fencing_token() const;
  /// For PutOptions::fence.
  Fence fence() const;
  /// A condition for Txn::when. It is true only while this holder has the lock.
  Compare StillHeld() const;
  /// Like Lease::AwaitLoss. The lock is also lost when its key is deleted, or when the cluster is
  /// restored. If a member hangs, it takes up to 16 s to notice that.
  bool AwaitLoss(absl::Duration timeout = absl::InfiniteDuration(),
                 const std::stop_token& stop = {}) const {
    return lease().AwaitLoss(timeout, stop);
  }
  /// Releases the lock. After an error, the next waiter may not get it until the TTL has passed.
  absl::Status Release() const { return lease().Revoke(); }

 private:
  struct State;
  Lock() = default;
  std::shared_ptr<State> state_;
};

/// Calls `each` with the key of the current holder of the lock `name`, and then after each change.
/// `nullopt` means that nobody holds it. A short-lived holder may be skipped.
///
/// This function is thread-safe. It blocks and returns like Client::Watch, except that it survives
/// compaction. If the initial read fails, it returns that error.
absl::Status WatchLeader(const Client& client, const std::string& name,
                         const std::function<bool(const std::optional<KeyValue>&)>& each,
                         const std::stop_token& stop = {});

}  // namespace kvd
