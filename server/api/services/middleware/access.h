// The access control table: the permissions that each method requires while authentication is
// enabled (as in etcd 3.7), and which members serve it. Registering a method that is not in
// kAccessRules fails to compile.
#pragma once

#include <algorithm>
#include <array>
#include <cstdlib>
#include <string_view>

namespace kv::api {

enum class Need {
  kNothing,
  kAuthenticated,  // Any authenticated user may call the method.
  // The service checks the keys or names in the request (server/kv/permissions.h).
  kPermissions,
  // Like kPermissions, but unlike etcd it rejects a client certificate whose user doesn't exist.
  kUser,
  // Like kPermissions, but the service rejects individual requests instead of the whole stream.
  kPermissionsForEachMessage,
  kObserver,  // The user must have the role root or kvd:observer.
  kRoot,      // The user must have the role root.
};

enum class ServedBy {
  // Voters, and standbys (learners beyond the voter limit, which serve clients like followers).
  kVoters,
  kMembers,  // All members, including learners.
  // Any kvd process, even one that is not a member. These methods ignore etcd's request metadata,
  // such as `hasleader`.
  kProcess,
};

// What a call changes, which determines what its errors can promise.
enum class Effect {
  kNone,
  kAtomic,   // It makes its changes in one step, or reports a partial change itself.
  kInSteps,  // A shutdown can interrupt it after it has changed something.
};

struct AccessRule {
  std::string_view method;  // Service/Method, without the package.
  Need need;
  // Describes the call in the audit log (audit_log.h). If set, every call is logged. {name} expands
  // to the request's field `name`. Never use a field that may contain a secret.
  std::string_view purpose = {};
  ServedBy served_by = ServedBy::kVoters;
};

inline constexpr auto kAccessRules = std::to_array<AccessRule>({
    // Learners serve only serializable reads.
    {"KV/Range", Need::kPermissions, {}, ServedBy::kMembers},
    {"KV/RangeStream", Need::kPermissions},
    {"KV/Put", Need::kPermissions},  // Both etcdserverpb and kvd.v1 have this method.
    {"KV/DeleteRange", Need::kPermissions},
    {"KV/Txn", Need::kPermissions},
    {"KV/Compact", Need::kRoot, "compact the history up to revision {revision}"},
    {"KV/Get", Need::kPermissions, {}, ServedBy::kMembers},
    {"KV/BatchGet", Need::kPermissions, {}, ServedBy::kMembers},
    {"KV/GetTtl", Need::kPermissions},
    {"KV/PutWithTtl", Need::kPermissions},
    {"KV/Delete", Need::kPermissions},
    {"KV/DeletePrefix", Need::kPermissions},
    {"KV/Batch", Need::kPermissions},
    {"KV/Increment", Need::kPermissions},
    {"KV/OpenSession", Need::kUser},
    {"KV/GrantLease", Need::kUser},
    {"KV/RenewLease", Need::kUser},
    {"KV/RevokeLease", Need::kUser},
    {"KV/Lock", Need::kPermissions},
    {"KV/Scan", Need::kPermissions, {}, ServedBy::kMembers},
    {"KV/Watch", Need::kPermissions},
    {"KV/Authenticate", Need::kNothing, {}, ServedBy::kMembers},
    {"Watch/Watch", Need::kPermissionsForEachMessage},

    {"Lease/LeaseGrant", Need::kUser},
    // To revoke or renew a lease, a user must be allowed to write all its keys. To list its keys,
    // the user must be allowed to read them.
    {"Lease/LeaseRevoke", Need::kUser},
    {"Lease/LeaseKeepAlive", Need::kUser},
    {"Lease/LeaseTimeToLive", Need::kPermissions},
    {"Lease/LeaseLeases", Need::kPermissions},

    // Locks and elections call the methods above with the permissions of their client.
    {"Lock/Lock", Need::kPermissions},
    {"Lock/Unlock", Need::kPermissions},
    {"Election/Campaign", Need::kPermissions},
    {"Election/Proclaim", Need::kPermissions},
    {"Election/Leader", Need::kPermissions},
    {"Election/Observe", Need::kPermissions},
    {"Election/Resign", Need::kPermissions},

    {"Browse/Children", Need::kPermissions, {}, ServedBy::kMembers},
    {"Browse/Search", Need::kPermissions, {}, ServedBy::kMembers},
    {"Browse/Value", Need::kPermissions, {}, ServedBy::kMembers},
    {"Browse/Leases", Need::kPermissions, {}, ServedBy::kMembers},
    {"Browse/LeaseOwners", Need::kRoot, {}, ServedBy::kMembers},
    {"Browse/Locks", Need::kPermissions, {}, ServedBy::kMembers},
    {"Browse/Salvage", Need::kPermissions, {}, ServedBy::kMembers},

    {"Quotas/Set", Need::kRoot, "set the quota of {prefix}"},
    {"Quotas/Remove", Need::kRoot, "remove the quota of {prefix}"},
    {"Quotas/List", Need::kAuthenticated},  // It lists only the quotas that the user may see.

    {"Cluster/MemberList", Need::kAuthenticated},
    {"Cluster/MemberAdd", Need::kRoot, "add a member at {peerURLs} (learner: {isLearner})"},
    {"Cluster/MemberRemove", Need::kRoot, "remove member {ID}"},
    {"Cluster/MemberUpdate", Need::kRoot, "move member {ID} to {peerURLs}"},
    {"Cluster/MemberPromote", Need::kRoot, "make member {ID} a voter"},

    {"Maintenance/Status", Need::kAuthenticated, {}, ServedBy::kMembers},
    // Any user may list the alarms. Only root may change them.
    {"Maintenance/Alarm", Need::kPermissions, "{action} the alarm {alarm} of member {memberID}"},
    {"Maintenance/Defragment", Need::kRoot},
    {"Maintenance/Hash", Need::kRoot},
    {"Maintenance/HashKV", Need::kRoot},
    {"Maintenance/Snapshot", Need::kRoot, "download a backup", ServedBy::kMembers},
    {"Maintenance/MoveLeader", Need::kRoot, "make member {targetID} the leader"},
    {"Maintenance/Downgrade", Need::kRoot, "{action} a downgrade to version {version}"},

    {"Auth/Authenticate", Need::kNothing, {}, ServedBy::kMembers},
    {"Auth/AuthStatus", Need::kNothing},
    {"Auth/AuthEnable", Need::kRoot, "enable authentication"},
    {"Auth/AuthDisable", Need::kRoot, "disable authentication"},
    {"Auth/UserAdd", Need::kRoot, "add user {name}"},
    {"Auth/UserGet", Need::kPermissions},  // Allowed for root and for the named user.
    {"Auth/UserList", Need::kRoot},
    {"Auth/UserDelete", Need::kRoot, "delete user {name}"},
    {"Auth/UserChangePassword", Need::kRoot, "change the password of user {name}"},
    {"Auth/UserGrantRole", Need::kRoot, "grant role {role} to user {user}"},
    {"Auth/UserRevokeRole", Need::kRoot, "revoke role {role} from user {name}"},
    {"Auth/RoleAdd", Need::kRoot, "add role {name}"},
    {"Auth/RoleGet", Need::kPermissions},  // Allowed for root and for users with the role.
    {"Auth/RoleList", Need::kRoot},
    {"Auth/RoleDelete", Need::kRoot, "delete role {role}"},
    {"Auth/RoleGrantPermission", Need::kRoot,
     "grant role {name} {permType} on key {key} with range end {range_end}"},
    {"Auth/RoleRevokePermission", Need::kRoot,
     "revoke from role {role} the permission on key {key} with range end {range_end}"},

    // A process that is not a member has no user database. It enforces only Need::kRoot, by
    // checking the password against --auth-root-password-file.
    {"Admin/NodeStatus", Need::kAuthenticated, {}, ServedBy::kProcess},
    {"Admin/RecoveryFacts", Need::kRoot, {}, ServedBy::kProcess},
    {"Admin/ForgetCluster", Need::kRoot, "forget cluster {cluster_id}", ServedBy::kProcess},
    {"Admin/DebugInfo", Need::kRoot, {}, ServedBy::kProcess},
    {"Admin/ClusterStatus", Need::kAuthenticated, {}, ServedBy::kMembers},
    {"Admin/Activity", Need::kObserver, {}, ServedBy::kMembers},
    {"Admin/Erase", Need::kRoot, "erase the compacted values", ServedBy::kMembers},

    {"Health/Check", Need::kNothing, {}, ServedBy::kProcess},
    {"Health/Watch", Need::kNothing, {}, ServedBy::kProcess},
    {"ServerReflection/ServerReflectionInfo", Need::kNothing, {}, ServedBy::kProcess},
});

// Unary methods that are expected to take long, because they wait for other clients or for members
// that may be down, or read many keys. Like streams, they are never reported as slow.
inline constexpr auto kUntimedMethods = std::to_array<std::string_view>({
    "KV/Lock",
    "Lock/Lock",
    "Election/Campaign",
    "KV/Compact",
    "Maintenance/Hash",
    "Maintenance/HashKV",
    "Admin/RecoveryFacts",
    "Admin/ClusterStatus",
    "Admin/Activity",
    "Browse/Children",
    "Browse/Search",
    "Browse/Leases",
    "Browse/LeaseOwners",
    "Browse/Locks",
    "Browse/Salvage",
});

// The methods with Effect::kNone and Effect::kInSteps. All others are atomic.
inline constexpr auto kReadOnlyMethods =
    std::to_array<std::string_view>({"KV/Range",
                                     "KV/RangeStream",
                                     "KV/Get",
                                     "KV/BatchGet",
                                     "KV/GetTtl",
                                     "KV/Scan",
                                     "KV/Watch",
                                     "KV/Authenticate",
                                     "Watch/Watch",
                                     "Lease/LeaseTimeToLive",
                                     "Lease/LeaseLeases",
                                     "Election/Leader",
                                     "Election/Observe",
                                     "Browse/Children",
                                     "Browse/Search",
                                     "Browse/Value",
                                     "Browse/Leases",
                                     "Browse/LeaseOwners",
                                     "Browse/Locks",
                                     "Browse/Salvage",
                                     "Quotas/List",
                                     "Cluster/MemberList",
                                     "Maintenance/Status",
                                     "Maintenance/Hash",
                                     "Maintenance/HashKV",
                                     "Maintenance/Snapshot",
                                     "Auth/Authenticate",
                                     "Auth/AuthStatus",
                                     "Auth/UserGet",
                                     "Auth/UserList",
                                     "Auth/RoleGet",
                                     "Auth/RoleList",
                                     "Admin/NodeStatus",
                                     "Admin/RecoveryFacts",
                                     "Admin/DebugInfo",
                                     "Admin/ClusterStatus",
                                     "Admin/Activity",
                                     "Health/Check",
                                     "Health/Watch",
                                     "ServerReflection/ServerReflectionInfo"});
inline constexpr auto kMethodsInSteps = std::to_array<std::string_view>(
    {"Lease/LeaseKeepAlive", "KV/Lock", "Lock/Lock", "Election/Campaign", "Maintenance/MoveLeader",
     "Maintenance/Defragment", "Admin/Erase"});

// A method with its row of kAccessRules, which is looked up at compile time.
class Method {
 public:
  // NOLINTNEXTLINE(google-explicit-constructor): callers write a literal.
  consteval Method(const char* method) {
    for (const AccessRule& rule : kAccessRules) {
      if (rule.method == method) rule_ = rule;
    }
    if (rule_.method.empty()) std::abort();  // Add the method to kAccessRules.
    timed_ = std::ranges::count(kUntimedMethods, rule_.method) == 0;
    if (std::ranges::count(kReadOnlyMethods, rule_.method) > 0) effect_ = Effect::kNone;
    if (std::ranges::count(kMethodsInSteps, rule_.method) > 0) effect_ = Effect::kInSteps;
  }

  std::string_view full_name() const { return rule_.method; }
  std::string_view service() const { return rule_.method.substr(0, rule_.method.find('/')); }
  std::string_view name() const { return rule_.method.substr(service().size() + 1); }
  Need need() const { return rule_.need; }
  ServedBy served_by() const { return rule_.served_by; }
  std::string_view purpose() const { return rule_.purpose; }
  bool timed() const { return timed_; }
  Effect effect() const { return effect_; }

 private:
  AccessRule rule_{};
  bool timed_ = true;
  Effect effect_ = Effect::kAtomic;
};

}  // namespace kv::api
