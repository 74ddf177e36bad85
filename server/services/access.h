// The rights that a caller needs for each method of each service while users are enabled. A method
// without a row does not compile. The rules are those of etcd 3.7.
#pragma once

#include <array>
#include <cstdlib>
#include <string_view>

namespace kv::api {

enum class Need {
  kNothing,
  kLogin,  // Any user.
  // Any user may call it, and the service checks the keys or names of the request with Rights
  // (server/kv/rights.h).
  kRights,
  kRightsForEachMessage,  // The same, but the stream itself is never refused.
  kRoot,                  // The role root.
};

struct AccessRule {
  std::string_view method;  // Service/Method, without the package.
  Need need;
};

inline constexpr auto kAccessRules = std::to_array<AccessRule>({
    {"KV/Range", Need::kRights},
    {"KV/RangeStream", Need::kRights},
    {"KV/Put", Need::kRights},  // Of etcdserverpb and of kvd.v1.
    {"KV/DeleteRange", Need::kRights},
    {"KV/Txn", Need::kRights},
    {"KV/Compact", Need::kRoot},
    {"KV/Get", Need::kRights},
    {"KV/Delete", Need::kRights},
    {"KV/Scan", Need::kRights},
    {"Watch/Watch", Need::kRightsForEachMessage},

    {"Lease/LeaseGrant", Need::kLogin},
    {"Lease/LeaseRevoke", Need::kRights},      // To write all its keys.
    {"Lease/LeaseKeepAlive", Need::kRights},   // Likewise.
    {"Lease/LeaseTimeToLive", Need::kRights},  // To read its keys, if the request asks for them.
    {"Lease/LeaseLeases", Need::kRights},      // To read the keys of all leases.

    // These call the methods above in the name of their client.
    {"Lock/Lock", Need::kRights},
    {"Lock/Unlock", Need::kRights},
    {"Election/Campaign", Need::kRights},
    {"Election/Proclaim", Need::kRights},
    {"Election/Leader", Need::kRights},
    {"Election/Observe", Need::kRights},
    {"Election/Resign", Need::kRights},

    {"Cluster/MemberList", Need::kLogin},
    {"Cluster/MemberAdd", Need::kRoot},
    {"Cluster/MemberRemove", Need::kRoot},
    {"Cluster/MemberUpdate", Need::kRoot},
    {"Cluster/MemberPromote", Need::kRoot},

    {"Maintenance/Status", Need::kLogin},
    {"Maintenance/Alarm", Need::kRights},  // Root, except to list the alarms.
    {"Maintenance/Defragment", Need::kRoot},
    {"Maintenance/Hash", Need::kRoot},
    {"Maintenance/HashKV", Need::kRoot},
    {"Maintenance/Snapshot", Need::kRoot},
    {"Maintenance/MoveLeader", Need::kRoot},
    {"Maintenance/Downgrade", Need::kRoot},

    {"Auth/Authenticate", Need::kNothing},
    {"Auth/AuthStatus", Need::kNothing},
    {"Auth/AuthEnable", Need::kRoot},
    {"Auth/AuthDisable", Need::kRoot},
    {"Auth/UserAdd", Need::kRoot},
    {"Auth/UserGet", Need::kRights},  // Root, or that user.
    {"Auth/UserList", Need::kRoot},
    {"Auth/UserDelete", Need::kRoot},
    {"Auth/UserChangePassword", Need::kRoot},
    {"Auth/UserGrantRole", Need::kRoot},
    {"Auth/UserRevokeRole", Need::kRoot},
    {"Auth/RoleAdd", Need::kRoot},
    {"Auth/RoleGet", Need::kRights},  // Root, or a user with that role.
    {"Auth/RoleList", Need::kRoot},
    {"Auth/RoleDelete", Need::kRoot},
    {"Auth/RoleGrantPermission", Need::kRoot},
    {"Auth/RoleRevokePermission", Need::kRoot},

    // A process that is not a member knows no users, and serves these to all (waiting_port.h).
    {"Admin/NodeStatus", Need::kLogin},
    {"Admin/RecoverPlan", Need::kRoot},
    {"Admin/ForgetCluster", Need::kRoot},

    {"Health/Check", Need::kNothing},
    {"Health/Watch", Need::kNothing},
    {"ServerReflection/ServerReflectionInfo", Need::kNothing},
});

// A method with its row, which the compiler looks up.
class Method {
 public:
  // NOLINTNEXTLINE(google-explicit-constructor): callers write a literal.
  consteval Method(const char* method) {
    for (const AccessRule& rule : kAccessRules) {
      if (rule.method == method) rule_ = rule;
    }
    if (rule_.method.empty()) std::abort();  // Add the method to kAccessRules.
  }

  std::string_view service() const { return rule_.method.substr(0, rule_.method.find('/')); }
  std::string_view name() const { return rule_.method.substr(service().size() + 1); }
  Need need() const { return rule_.need; }

 private:
  AccessRule rule_{};
};

}  // namespace kv::api
