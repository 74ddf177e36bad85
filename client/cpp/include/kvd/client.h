/// @file
/// Reads, writes and watches the keys of a kvd or etcd cluster.
#pragma once

#include <absl/status/statusor.h>
#include <absl/time/time.h>
#include <kvd/errors.h>
#include <kvd/types.h>

#include <functional>
#include <memory>
#include <optional>
#include <stop_token>

/// @cond
namespace kv::client {
struct Backend;
}
/// @endcond

/// The client library.
namespace kvd {

/// How to reach a cluster and authenticate to it. The client rereads the files while it runs, so
/// you can rotate them. Use absolute paths if your program changes its working directory.
struct ClientOptions {
  /// The members: `host:port`, `http://host:port`, `https://host:port` or `unix:/path`.
  /// `host:port` uses TLS if `ca_file` or `cert_file` is set.
  std::vector<std::string> endpoints = {"127.0.0.1:2379"};
  std::string ca_file = {};    ///< The trusted CAs, as PEM. Defaults to the system's CAs.
  std::string cert_file = {};  ///< The client's certificate, as PEM. Optional.
  std::string key_file = {};   ///< The key of `cert_file`, as PEM.
  std::string user = {};       ///< The user to authenticate as. Tokens renew automatically.
  std::string password = {};   ///< The password of `user`. Only TLS hides it from the network.
  absl::Duration timeout = absl::Seconds(5);  ///< The limit for each request, with its retries.
  std::string password_file = {};  ///< A file with the password of `user`, instead of `password`.
  std::string token_file = {};     ///< A file with a JWT, instead of `user`.
};

/// The expiry and the conditions of a put.
struct PutOptions {
  /// Deletes the key this long after the put, rounded up to whole seconds. It needs kvd, and in a
  /// put that also has a condition or a fence, cluster version 5.
  absl::Duration ttl = absl::InfiniteDuration();
  int64_t lease = 0;  ///< A Lease::id to attach the key to, instead of a TTL.
  /// Fails the put with ErrorKind::kConditionFailed unless this is the key's
  /// KeyValue::mod_revision. With 0, the key must not exist.
  std::optional<Revision> if_mod_revision = {};
  /// Fails the put with ErrorKind::kLockLost unless this lock is still held.
  std::optional<Fence> fence = {};
};

/// A client of one cluster. It is thread-safe, and its copies share their connections.
///
/// Calls block, and callbacks run on the caller's thread. Reads are linearizable. When a member
/// fails or hangs, the client retries at the next one, and no write ever takes effect twice.
///
/// With kvd at cluster version 5, writes of a single key are retried until they have a result or
/// time out. Transactions, deletions of a range, and all writes to etcd or an older cluster are not
/// retried once they may have taken effect. After any failed write, check OutcomeUnknown().
///
/// KindOf() classifies the errors. Each request can fail with these codes:
/// - `DeadlineExceeded`, `Unavailable`: no member with a leader answered. Try again later.
/// - `PermissionDenied`, `Unauthenticated`: a permission is missing, or the token has expired.
/// - `InvalidArgument`: the password is wrong or missing, or the request is invalid or too large.
/// - `ResourceExhausted`: the request exceeds a quota or another limit, or is far too large.
/// - `Unimplemented`: the cluster lacks the feature.
class Client {
 public:
  /// Validates `options` and reads the files that it names. The connection is opened by the first
  /// request, so this succeeds even if the cluster is down.
  static absl::StatusOr<Client> Connect(const ClientOptions& options = {});
  /// Like Connect, with the options from `KVCTL_ENDPOINTS`, `KVCTL_CACERT`, `KVCTL_CERT`,
  /// `KVCTL_KEY`, `KVCTL_USER` (`name` or `name:password`), `KVCTL_PASSWORD`,
  /// `KVCTL_PASSWORD_FILE`, `KVCTL_TOKEN_FILE` and `KVCTL_COMMAND_TIMEOUT`. It does not read
  /// kvctl's contexts (saved connection profiles).
  static absl::StatusOr<Client> FromEnvironment();

  /// Returns a key, or `nullopt` if it does not exist.
  absl::StatusOr<std::optional<KeyValue>> Get(const std::string& key) const;
  /// Sets a key and returns the new revision. Pass a Lease::id to attach the key to that lease;
  /// `NotFound` means that the lease no longer exists.
  absl::StatusOr<Revision> Put(const std::string& key, const std::string& value,
                               int64_t lease = 0) const;
  /// Sets a key with a TTL, a condition or a fence. If one of the last two doesn't hold, the put
  /// fails with `FailedPrecondition`.
  absl::StatusOr<Revision> Put(const std::string& key, const std::string& value,
                               const PutOptions& options) const;
  /// Adds `delta` to a value that is a decimal 64-bit integer, and returns the sum. A missing key
  /// counts as 0, and an existing key keeps its expiry. `FailedPrecondition` means that the value
  /// is not such a number, or that the sum would overflow. It needs kvd at cluster version 5.
  absl::StatusOr<int64_t> Increment(const std::string& key, int64_t delta = 1) const;
  /// Deletes keys atomically and returns how many.
  absl::StatusOr<int64_t> Delete(const KeyRange& range) const;
  /// Puts a key, without a lease, if its KeyValue::mod_revision is `expected` (0: the key must not
  /// exist). Returns whether it wrote. If you call it again after an unknown outcome, `false` may
  /// mean that your first call succeeded.
  absl::StatusOr<bool> CompareAndSwap(const std::string& key, Revision expected,
                                      const std::string& value) const;
  /// Runs a transaction. A false condition isn't an error.
  absl::StatusOr<TxnResult> Commit(const Txn& txn) const;

  /// Calls `each` for the keys of a range, in order, until it returns false. It reads pages of
  /// about 1 MiB, all at the revision `at` (0: the latest), and returns that revision. A scan can
  /// fail partway, for example if its revision is compacted (see IsCompacted()).
  absl::StatusOr<Revision> Scan(const KeyRange& range,
                                const std::function<bool(const KeyValue&)>& each,
                                Revision at = 0) const;
  /// Calls `each` once for every revision that changes the range, in order, starting at `from`. To
  /// see every change, pass the result of Scan plus 1. With 0, the watch starts when a member
  /// receives it. The watch survives outages of any length and resumes where it left off.
  ///
  /// Returns OK when `each` returns false, and `Cancelled` once `stop` is requested, which can take
  /// 5 s during an outage. If IsCompacted() is true for the error, as it also is after a restore
  /// changes the cluster ID, scan again. `FailedPrecondition` means that the server rejected the
  /// watch, for example because a permission is missing or the password has changed.
  ///
  /// A new watch assumes that `from` comes from the cluster that last responded to this Client or
  /// one of its copies. So if the cluster is restored after your Scan, and another request reaches
  /// it before Watch does, the watch cannot notice the new cluster ID. It still fails if the
  /// restore bumped the revision, as restores do by default. Otherwise it can skip changes.
  absl::Status Watch(const KeyRange& range, Revision from,
                     const std::function<bool(const std::vector<Event>&)>& each,
                     const std::stop_token& stop = {}) const;

 private:
  friend struct kv::client::Backend;
  Client() = default;
  std::shared_ptr<const kv::client::Backend> backend_;
};

}  // namespace kvd
