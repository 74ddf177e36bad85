#include "server/kv/command_table.h"

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/quota.pb.h"

namespace kv {
namespace {

template <typename Body>
CommandTraits Row(auto... columns) {
  return {&Body::descriptor, columns...};
}

}  // namespace

std::optional<CommandTraits> TraitsOf(uint32_t kind) {
  namespace etcd = etcdserverpb;
  namespace own = kvd::internal;
  using enum own::Kind;
  using enum CommandTraits::Part;
  using enum CommandTraits::Issuer;
  using enum CommandTraits::Alarms;
  using enum CommandTraits::Reads;
  // clang-format off
  switch (static_cast<own::Kind>(kind)) {  // No default, so that the compiler finds a missing row.
    case PUT:                    return Row<etcd::PutRequest>(kStore, kUser, kAll, kKeys);
    case DELETE_RANGE:           return Row<etcd::DeleteRangeRequest>(kStore, kUser, kCorrupt, kKeys);
    case TXN:                    return Row<etcd::TxnRequest>(kStore, kUser, kAll, kKeys);
    case COMPACT:                return Row<etcd::CompactionRequest>(kStore, kMember, kCorrupt);
    case CLUSTER_VERSION:        return Row<own::ClusterVersion>(kVersion, kMember);
    case LEASE_GRANT:            return Row<etcd::LeaseGrantRequest>(kLeases, kUser, kAll);
    case LEASE_REVOKE:           return Row<etcd::LeaseRevokeRequest>(kLeases, kUser, kCorrupt, kKeys);
    case LEASE_EXPIRE:           return Row<own::LeaseExpiry>(kLeases, kMember, kCorrupt, kKeys);
    case LEASE_CHECKPOINT:       return Row<own::LeaseCheckpoints>(kLeases, kMember);
    case SESSION_OPEN:           return Row<own::SessionOpen>(kSessions, kUser);
    case ALARM:                  return Row<etcd::AlarmRequest>(kMaintenance, kMember);
    case DOWNGRADE:              return Row<etcd::DowngradeRequest>(kMaintenance, kAdmin);
    case STOP_PERMIT:            return Row<own::RestartLock>(kMaintenance, kMember);
    case ACKNOWLEDGED:           return Row<own::Acknowledged>(kMaintenance, kMember);
    case REQUIRE_TLS:            return Row<own::RequireTls>(kMaintenance, kMember);
    case STATE_CHECK:            return Row<own::StateCheck>(kCheck, kMember);
    case AUTH_ENABLE:            return Row<etcd::AuthEnableRequest>(kUsers, kAdmin);
    case AUTH_DISABLE:           return Row<etcd::AuthDisableRequest>(kUsers, kAdmin);
    case USER_ADD:               return Row<own::Password>(kUsers, kAdmin);
    case USER_DELETE:            return Row<etcd::AuthUserDeleteRequest>(kUsers, kAdmin);
    case USER_CHANGE_PASSWORD:   return Row<own::Password>(kUsers, kAdmin);
    case USER_GRANT_ROLE:        return Row<etcd::AuthUserGrantRoleRequest>(kUsers, kAdmin);
    case USER_REVOKE_ROLE:       return Row<etcd::AuthUserRevokeRoleRequest>(kUsers, kAdmin);
    case ROLE_ADD:               return Row<etcd::AuthRoleAddRequest>(kUsers, kAdmin);
    case ROLE_DELETE:            return Row<etcd::AuthRoleDeleteRequest>(kUsers, kAdmin);
    case ROLE_GRANT_PERMISSION:  return Row<etcd::AuthRoleGrantPermissionRequest>(kUsers, kAdmin);
    case ROLE_REVOKE_PERMISSION: return Row<etcd::AuthRoleRevokePermissionRequest>(kUsers, kAdmin);
    case SIGNING_KEY:            return Row<own::SigningKey>(kUsers, kMember);
    case ROOT_PASSWORD:          return Row<own::Password>(kUsers, kAdmin);
    case DECLARE_USERS:          return Row<own::UserDeclaration>(kUsers, kAdmin);
    case TOKEN_EXTENSION:        return Row<own::TokenExtension>(kTokens, kMember);
    case QUOTA_SET:              return Row<kvd::v1::Quota>(kQuotas, kAdmin, kNone, kKeys);
    case QUOTA_REMOVE:           return Row<kvd::v1::QuotaRemoveRequest>(kQuotas, kAdmin);
    case QUOTA_CORRECTION:       return Row<own::QuotaCorrection>(kQuotas, kMember);
    case UNSPECIFIED:
    case Kind_INT_MIN_SENTINEL_DO_NOT_USE_:
    case Kind_INT_MAX_SENTINEL_DO_NOT_USE_:
      break;
  }
  // clang-format on
  return std::nullopt;
}

}  // namespace kv
