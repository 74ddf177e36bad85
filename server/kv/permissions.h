// Permissions decides what one principal may do, given a snapshot of the users and roles. It
// follows etcd's rules and errors. While authentication is disabled, everything is allowed.
//
// A request is checked up to three times: the Authenticator checks access to the gRPC method, the
// service checks the request's keys, and the state machine checks a command again against the users
// as of its log entry. Reads and watch events are checked after the data has been read, so they
// never expose anything written after a permission was revoked.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/principal.h"
#include "server/kv/command.h"
#include "server/kv/users.h"

namespace etcdserverpb {
class DeleteRangeRequest;
class PutRequest;
class RangeRequest;
class TxnRequest;
}  // namespace etcdserverpb

namespace kv {

// From this cluster version on, a command is rejected if the client's TLS certificate names an
// unknown user.
inline constexpr uint32_t kUserRequiredVersion = 3;

class Permissions {
 public:
  enum class Access { kRead, kWrite };
  // Returns the smallest key >= `from` that is attached to the lease, if there is one.
  using FindAttached = std::function<absl::StatusOr<std::optional<std::string>>(
      int64_t lease, std::string_view from)>;

  // If `find_attached` is empty, access to the keys attached to a lease is not checked.
  Permissions(std::shared_ptr<const Users> state, const Principal& principal,
              FindAttached find_attached = {});

  bool unlimited() const { return unlimited_; }
  // Fails unless the principal's credentials are valid.
  const absl::Status& CheckAuthenticated() const { return auth_status_; }
  // Like CheckAuthenticated, but also fails if a certificate names an unknown user. Such a
  // certificate is good only for health checks.
  absl::Status CheckUser() const;
  absl::Status CheckRoot() const;
  // Whether the user may see load statistics. They reveal key and user names, so this requires root
  // or kObserverRole.
  bool MayObserve() const { return unlimited_ || HasRole(kObserverRole); }
  absl::Status CheckObserver() const { return MayObserve() ? absl::OkStatus() : CheckRoot(); }
  bool HasRole(std::string_view role) const;
  bool MayWriteAnyKey() const;

  // Fails unless the user has `access` to the whole range, given as in etcd's RangeRequest.
  absl::Status CheckKeys(Access access, std::string_view key, std::string_view range_end) const;
  absl::Status CheckRead(const KeyRange& range) const;
  // The parts of `range` that the principal may read: sorted, and without overlaps.
  std::vector<KeyRange> Readable(const KeyRange& range) const;
  // Fails unless the user has `access` to every key of the lease. Costs one seek per forbidden key
  // range, however many keys the lease has.
  absl::Status CheckLease(Access access, int64_t lease) const;

  absl::Status Check(const etcdserverpb::RangeRequest& request) const;
  absl::Status Check(const etcdserverpb::PutRequest& request) const;
  absl::Status Check(const etcdserverpb::DeleteRangeRequest& request) const;
  absl::Status Check(const etcdserverpb::TxnRequest& request) const;  // Checks both branches.
  absl::Status Check(const CommandView& command) const;

 private:
  std::optional<std::string_view> FirstDenied(Access access, std::string_view from) const;
  // Checks access to the transaction's keys, and adds the leases of its puts to `leases` for the
  // caller to check.
  absl::Status CheckOps(const etcdserverpb::TxnRequest& request, std::set<int64_t>& leases) const;
  absl::Status CheckPut(std::string_view key, int64_t lease, bool prev_kv) const;

  const std::shared_ptr<const Users> state_;
  const FindAttached find_attached_;
  const User* user_ = nullptr;  // Null for invalid credentials or an unknown user.
  absl::Status auth_status_;
  bool unlimited_ = false;
};

}  // namespace kv
