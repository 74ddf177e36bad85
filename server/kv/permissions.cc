#include "server/kv/permissions.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command_table.h"
#include "server/kv/errors.h"

namespace kv {
namespace {

// The smallest key that a request can name. As a range end, it means unbounded.
constexpr std::string_view kLeastKey("\0", 1);

}  // namespace

Permissions::Permissions(std::shared_ptr<const Users> state, const Principal& principal,
                         FindAttached find_attached)
    : state_(std::move(state)), find_attached_(std::move(find_attached)) {
  unlimited_ = !state_->enabled;
  if (unlimited_) return;
  // Credentials are valid unless the password was changed or authentication was disabled after they
  // were checked. A certificate that names an unknown user is authenticated, but has no roles.
  const User* user = state_->Find(principal.user);
  if (principal.anonymous()) {
    auth_status_ = ToStatus(api::Error::kUserEmpty);
  } else if (user != nullptr &&
             principal.revision >= std::max(user->password_revision, state_->disabled_revision)) {
    user_ = user;
    unlimited_ = HasRole(kRoot);
  } else if (principal.revision != Principal::kByCertificate) {
    auth_status_ = ToStatus(api::Error::kInvalidAuthToken);
  }
}

// A linear scan beats a tree search here: a user has few roles, and most names differ in length.
bool Permissions::HasRole(std::string_view role) const {
  return user_ != nullptr && std::ranges::find(user_->roles, role) != user_->roles.end();
}

bool Permissions::MayWriteAnyKey() const {
  if (unlimited_) return true;
  if (user_ == nullptr) return false;
  return std::ranges::any_of(user_->roles, [this](const std::string& name) {
    const Role* role = state_->roles.Find(name);
    return role != nullptr && !role->writable.empty();
  });
}

absl::Status Permissions::CheckUser() const {
  if (unlimited_ || user_ != nullptr || !auth_status_.ok()) return auth_status_;
  return PermissionDeniedError();
}

absl::Status Permissions::CheckRoot() const {
  if (unlimited_ || !auth_status_.ok()) return auth_status_;
  return user_ == nullptr ? ToStatus(api::Error::kUserNotFound) : PermissionDeniedError();
}

// Returns the smallest key >= `from` for which the user lacks `access`, if there is one.
std::optional<std::string_view> Permissions::FirstDenied(Access access,
                                                         std::string_view from) const {
  if (user_ == nullptr) return from;
  // Advance `from` past each permitted range that contains it. Another role's range may continue
  // where that one ends, so keep cycling through the roles until none advances `from`.
  size_t roles_tried = 0;
  for (auto name = user_->roles.begin(); roles_tried < user_->roles.size(); ++name) {
    ++roles_tried;
    if (name == user_->roles.end()) name = user_->roles.begin();
    const Role* role = state_->roles.Find(*name);
    if (role == nullptr) continue;
    const auto& ranges = access == Access::kRead ? role->readable : role->writable;
    auto range = std::ranges::upper_bound(ranges, from, std::less<>(), &KeyRange::first);
    if (range == ranges.begin()) continue;
    --range;
    if (range->unbounded()) return std::nullopt;
    if (range->end <= from) continue;
    from = range->end;
    roles_tried = 1;
  }
  return from;
}

absl::Status Permissions::CheckKeys(Access access, std::string_view key,
                                    std::string_view range_end) const {
  if (unlimited_ || !auth_status_.ok()) return auth_status_;
  const std::optional<std::string_view> denied = FirstDenied(access, key);
  if (!denied) return absl::OkStatus();
  const bool is_unbounded = range_end == kLeastKey;
  const bool denied_in_range = *denied == key || is_unbounded || *denied < range_end;
  return denied_in_range ? PermissionDeniedError() : absl::OkStatus();
}

absl::Status Permissions::CheckRead(const KeyRange& range) const {
  return CheckKeys(Access::kRead, range.first, range.unbounded() ? kLeastKey : range.end);
}

std::vector<KeyRange> Permissions::Readable(const KeyRange& range) const {
  if (unlimited_) return {range};
  if (user_ == nullptr) return {};
  // Each readable part starts at the beginning of `range` or of a role's readable range, and
  // extends to the next denied key.
  std::set<std::string_view> start_keys = {range.first};
  for (const std::string& name : user_->roles) {
    const Role* role = state_->roles.Find(name);
    if (role == nullptr) continue;
    for (const KeyRange& allowed : role->readable) {
      if (range.Contains(allowed.first)) start_keys.insert(allowed.first);
    }
  }
  std::vector<KeyRange> parts;
  for (const std::string_view first : start_keys) {
    if (!parts.empty() && parts.back().Contains(first)) continue;
    const std::optional<std::string_view> denied = FirstDenied(Access::kRead, first);
    if (denied == first) continue;
    parts.push_back(
        {std::string(first), denied && range.Contains(*denied) ? std::string(*denied) : range.end});
  }
  return parts;
}

absl::Status Permissions::CheckLease(Access access, int64_t lease) const {
  if (unlimited_ || !auth_status_.ok() || lease == 0 || !find_attached_) return auth_status_;
  // Look for a key that is both attached to the lease and denied to the user. Instead of visiting
  // every attached key, seek to the next denied key, then to the next attached key, and so on.
  for (auto next_denied = FirstDenied(access, kLeastKey); next_denied;) {
    ASSIGN_OR_RETURN(const std::optional<std::string> key, find_attached_(lease, *next_denied));
    if (!key) break;
    next_denied = FirstDenied(access, *key);
    if (next_denied == key) return PermissionDeniedError();
  }
  return absl::OkStatus();
}

absl::Status Permissions::CheckPut(std::string_view key, int64_t lease, bool prev_kv) const {
  RETURN_IF_ERROR(CheckKeys(Access::kWrite, key, {}));
  if (prev_kv) RETURN_IF_ERROR(CheckKeys(Access::kRead, key, {}));
  return CheckLease(Access::kWrite, lease);
}

absl::Status Permissions::Check(const etcdserverpb::RangeRequest& request) const {
  return CheckKeys(Access::kRead, request.key(), request.range_end());
}

absl::Status Permissions::Check(const etcdserverpb::PutRequest& request) const {
  return CheckPut(request.key(), request.lease(), request.prev_kv());
}

absl::Status Permissions::Check(const etcdserverpb::DeleteRangeRequest& request) const {
  if (request.prev_kv()) {
    RETURN_IF_ERROR(CheckKeys(Access::kRead, request.key(), request.range_end()));
  }
  return CheckKeys(Access::kWrite, request.key(), request.range_end());
}

absl::Status Permissions::Check(const etcdserverpb::TxnRequest& request) const {
  if (unlimited_ || !auth_status_.ok()) return auth_status_;
  std::set<int64_t> leases;
  RETURN_IF_ERROR(CheckOps(request, leases));
  for (const int64_t lease : leases) RETURN_IF_ERROR(CheckLease(Access::kWrite, lease));
  return absl::OkStatus();
}

absl::Status Permissions::CheckOps(const etcdserverpb::TxnRequest& request,
                                   std::set<int64_t>& leases) const {
  for (const etcdserverpb::Compare& compare : request.compare()) {
    RETURN_IF_ERROR(CheckKeys(Access::kRead, compare.key(), compare.range_end()));
  }
  for (const auto* ops : {&request.success(), &request.failure()}) {
    for (const etcdserverpb::RequestOp& op : *ops) {
      if (op.has_request_range()) RETURN_IF_ERROR(Check(op.request_range()));
      const etcdserverpb::PutRequest& put = op.request_put();
      if (op.has_request_put()) RETURN_IF_ERROR(CheckPut(put.key(), /*lease=*/0, put.prev_kv()));
      if (put.lease() != 0) leases.insert(put.lease());
      if (op.has_request_delete_range()) RETURN_IF_ERROR(Check(op.request_delete_range()));
      if (op.has_request_txn()) RETURN_IF_ERROR(CheckOps(op.request_txn(), leases));
    }
  }
  return absl::OkStatus();
}

absl::Status Permissions::Check(const CommandView& command) const {
  if (unlimited_ || !auth_status_.ok()) return auth_status_;
  const CommandTraits traits = TraitsOf(command.kind).value_or(CommandTraits());
  if (traits.issuer != CommandTraits::Issuer::kUser) return CheckRoot();
  switch (command.kind) {
    case kvd::internal::PUT: {
      ASSIGN_OR_RETURN(const PutView* put, PutBodyOf(command));
      return CheckPut(put->key, put->lease, put->prev_kv);
    }
    case kvd::internal::DELETE_RANGE: {
      ASSIGN_OR_RETURN(const auto deletion, BodyOf<etcdserverpb::DeleteRangeRequest>(command));
      return Check(deletion);
    }
    case kvd::internal::TXN: {
      ASSIGN_OR_RETURN(const etcdserverpb::TxnRequest* txn, TxnBodyOf(command));
      return Check(*txn);
    }
    case kvd::internal::SESSION_OPEN:
      return MayWriteAnyKey() ? absl::OkStatus() : PermissionDeniedError();
    case kvd::internal::LEASE_GRANT:
      return absl::OkStatus();
    case kvd::internal::LEASE_REVOKE: {
      ASSIGN_OR_RETURN(const auto revoke, BodyOf<etcdserverpb::LeaseRevokeRequest>(command));
      return CheckLease(Access::kWrite, revoke.id());
    }
    default:
      return PermissionDeniedError();
  }
}

}  // namespace kv
