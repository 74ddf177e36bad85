/// @file
/// Reads, writes and watches the keys of a kvd or etcd cluster.
#pragma once

#include <absl/status/statusor.h>
#include <absl/time/time.h>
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

/// Whether a failed write may have taken effect, or still may. If false, it changed nothing.
bool OutcomeUnknown(const absl::Status& error);
/// Whether a call failed because its revision is gone: it was compacted, or the cluster ID has
/// changed in a restore or a migration. In both cases, read the keys again.
bool IsCompacted(const absl::Status& error);

/// A client of one cluster. It is thread-safe, and its copies share their connections.
///
/// Calls block, and callbacks run on the caller's thread. Reads are linearizable. When a member
/// fails, the client retries at the next one. It never retries a write that may have taken effect.
///
/// Each request can fail with these codes:
/// - `DeadlineExceeded`, `Unavailable`: no member with a leader answered. Try again later.
/// - `PermissionDenied`, `Unauthenticated`: a permission is missing, or the token has expired.
/// - `InvalidArgument`: the password is wrong or missing, or the request is invalid or too large.
/// - `ResourceExhausted`: the request exceeds a quota or another limit, or is far too large.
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
  /// `NotFound` means that the lease no longer exists. After an error, check OutcomeUnknown().
  absl::StatusOr<Revision> Put(const std::string& key, const std::string& value,
                               int64_t lease = 0) const;
  /// Deletes keys atomically and returns how many. After an error, check OutcomeUnknown().
  absl::StatusOr<int64_t> Delete(const KeyRange& range) const;
  /// Puts a key, without a lease, if its KeyValue::mod_revision is `expected` (0: the key must not
  /// exist). Returns whether it wrote. After an error, check OutcomeUnknown(): if you retry after
  /// an unknown outcome, `false` may mean that your first attempt succeeded.
  absl::StatusOr<bool> CompareAndSwap(const std::string& key, Revision expected,
                                      const std::string& value) const;
  /// Runs a transaction. A false condition isn't an error. After an error, check OutcomeUnknown().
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
