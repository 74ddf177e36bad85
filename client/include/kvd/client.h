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

/// Where a cluster is, and how to log in there. The client reads the files again while it runs, so
/// you can replace them. Use absolute paths if your program changes its directory.
struct ClientOptions {
  /// The members: `host:port`, `http://host:port`, `https://host:port` or `unix:/path`.
  /// `host:port` uses TLS if `ca_file` or `cert_file` is set.
  std::vector<std::string> endpoints = {"127.0.0.1:2379"};
  std::string ca_file = {};    ///< The trusted CAs, as PEM. The default is those of the system.
  std::string cert_file = {};  ///< The client's certificate, as PEM. Optional.
  std::string key_file = {};   ///< The key of `cert_file`, as PEM.
  std::string user = {};       ///< If set, the client logs in, and again when its token expires.
  std::string password = {};   ///< The password of `user`. Only TLS hides it from the network.
  absl::Duration timeout = absl::Seconds(5);  ///< The limit for each request, with its retries.
  std::string password_file = {};  ///< A file with the password of `user`, instead of `password`.
  std::string token_file = {};     ///< A file with a JWT, instead of `user`.
};

/// Whether a failed write of Client may have happened, or still may. If not, it changed nothing.
bool OutcomeUnknown(const absl::Status& error);
/// Whether a call failed because its revision is gone: it was compacted, or the cluster ID has
/// changed in a restore or a migration. In both cases, read the keys again.
bool IsCompacted(const absl::Status& error);

/// A client of one cluster. It is thread-safe, and its copies share their connections.
///
/// Calls block, and callbacks run on the caller's thread. Reads are linearizable. When a member
/// fails, the client retries at the next one. It never repeats a write that may have happened.
///
/// Each request can fail with these codes:
/// - `DeadlineExceeded`, `Unavailable`: no member with a leader answered. Try again later.
/// - `PermissionDenied`, `Unauthenticated`: the user lacks a right, or the login has ended.
/// - `InvalidArgument`: the password is wrong or missing, or the request is invalid or too large.
/// - `ResourceExhausted`: the request exceeds a quota or another limit, or is far too large.
class Client {
 public:
  /// Reads the files of `options`, and fails if a file or an option is invalid. Only the first
  /// request opens a connection, so the cluster may be down.
  static absl::StatusOr<Client> Connect(const ClientOptions& options = {});
  /// Like Connect, with the options from `KVCTL_ENDPOINTS`, `KVCTL_CACERT`, `KVCTL_CERT`,
  /// `KVCTL_KEY`, `KVCTL_USER` (`name` or `name:password`), `KVCTL_PASSWORD`,
  /// `KVCTL_PASSWORD_FILE`, `KVCTL_TOKEN_FILE` and `KVCTL_COMMAND_TIMEOUT`. It does not read
  /// kvctl's contexts.
  static absl::StatusOr<Client> FromEnvironment();

  /// Returns a key, or `nullopt` if it does not exist.
  absl::StatusOr<std::optional<KeyValue>> Get(const std::string& key) const;
  /// Sets a key, and returns the new revision. With a Lease::id, the key ends with that lease;
  /// `NotFound` says that the lease has ended. After an error, ask OutcomeUnknown().
  absl::StatusOr<Revision> Put(const std::string& key, const std::string& value,
                               int64_t lease = 0) const;
  /// Deletes keys atomically, and returns their number. After an error, ask OutcomeUnknown().
  absl::StatusOr<int64_t> Delete(const KeyRange& range) const;
  /// Puts a key, without a lease, if its KeyValue::mod_revision is `expected`. 0 expects no key.
  /// Returns whether it wrote. After an error, ask OutcomeUnknown(). If you repeat the call then,
  /// the reason for `false` may be your own first attempt.
  absl::StatusOr<bool> CompareAndSwap(const std::string& key, Revision expected,
                                      const std::string& value) const;
  /// Runs a transaction. A false condition is no error. After an error, ask OutcomeUnknown().
  absl::StatusOr<TxnResult> Commit(const Txn& txn) const;

  /// Calls `each` for the keys of a range, in order, until it returns false. It reads pages of
  /// about 1 MiB, all at the revision `at` (0: the latest), and returns that revision.
  /// An error can come after some keys, for example one for which IsCompacted() is true.
  absl::StatusOr<Revision> Scan(const KeyRange& range,
                                const std::function<bool(const KeyValue&)>& each,
                                Revision at = 0) const;
  /// Calls `each` once for every revision that changes the range, in order, from the revision
  /// `from` on. To miss no change, pass the result of Scan plus 1. With 0, the watch begins when a
  /// member receives it. It outlasts an outage of any length, and resumes where it stopped.
  ///
  /// Returns OK when `each` returns false. Returns `Cancelled` after a request to `stop`, which
  /// can take 5 s during an outage. If IsCompacted() is true for the error, scan again. That also
  /// happens if the cluster ID changes, as it does in a restore. `FailedPrecondition` says that the
  /// server refuses the watch, for example for a missing right or after a change of the password.
  ///
  /// A new watch assumes that `from` comes from the cluster that last responded to this client or
  /// a copy. If another request reaches a restored cluster between Scan and Watch, the watch fails
  /// only if the restore has bumped the revision (the default). Otherwise it can skip changes.
  absl::Status Watch(const KeyRange& range, Revision from,
                     const std::function<bool(const std::vector<Event>&)>& each,
                     const std::stop_token& stop = {}) const;

 private:
  friend struct kv::client::Backend;
  Client() = default;
  std::shared_ptr<const kv::client::Backend> backend_;
};

}  // namespace kvd
