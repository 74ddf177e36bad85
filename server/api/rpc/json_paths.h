// The HTTP paths of the JSON API: etcd's, followed by kvd's own.
#pragma once

#include <array>
#include <string_view>

namespace kv::api {

struct JsonPath {
  std::string_view path;    // The part after /v3/.
  std::string_view method;  // package.Service.Method
};

inline constexpr auto kJsonPaths = std::to_array<JsonPath>({
    {"kv/range", "etcdserverpb.KV.Range"},
    {"kv/put", "etcdserverpb.KV.Put"},
    {"kv/deleterange", "etcdserverpb.KV.DeleteRange"},
    {"kv/txn", "etcdserverpb.KV.Txn"},
    {"kv/compaction", "etcdserverpb.KV.Compact"},
    {"watch", "etcdserverpb.Watch.Watch"},
    {"lease/grant", "etcdserverpb.Lease.LeaseGrant"},
    {"lease/revoke", "etcdserverpb.Lease.LeaseRevoke"},
    {"kv/lease/revoke", "etcdserverpb.Lease.LeaseRevoke"},
    {"lease/keepalive", "etcdserverpb.Lease.LeaseKeepAlive"},
    {"lease/timetolive", "etcdserverpb.Lease.LeaseTimeToLive"},
    {"kv/lease/timetolive", "etcdserverpb.Lease.LeaseTimeToLive"},
    {"lease/leases", "etcdserverpb.Lease.LeaseLeases"},
    {"kv/lease/leases", "etcdserverpb.Lease.LeaseLeases"},
    {"cluster/member/add", "etcdserverpb.Cluster.MemberAdd"},
    {"cluster/member/remove", "etcdserverpb.Cluster.MemberRemove"},
    {"cluster/member/update", "etcdserverpb.Cluster.MemberUpdate"},
    {"cluster/member/list", "etcdserverpb.Cluster.MemberList"},
    {"cluster/member/promote", "etcdserverpb.Cluster.MemberPromote"},
    {"maintenance/alarm", "etcdserverpb.Maintenance.Alarm"},
    {"maintenance/status", "etcdserverpb.Maintenance.Status"},
    {"maintenance/defragment", "etcdserverpb.Maintenance.Defragment"},
    {"maintenance/hash", "etcdserverpb.Maintenance.Hash"},
    {"maintenance/hashkv", "etcdserverpb.Maintenance.HashKV"},
    {"maintenance/snapshot", "etcdserverpb.Maintenance.Snapshot"},
    {"maintenance/transfer-leadership", "etcdserverpb.Maintenance.MoveLeader"},
    {"maintenance/downgrade", "etcdserverpb.Maintenance.Downgrade"},
    {"auth/enable", "etcdserverpb.Auth.AuthEnable"},
    {"auth/disable", "etcdserverpb.Auth.AuthDisable"},
    {"auth/status", "etcdserverpb.Auth.AuthStatus"},
    {"auth/authenticate", "etcdserverpb.Auth.Authenticate"},
    {"auth/user/add", "etcdserverpb.Auth.UserAdd"},
    {"auth/user/get", "etcdserverpb.Auth.UserGet"},
    {"auth/user/list", "etcdserverpb.Auth.UserList"},
    {"auth/user/delete", "etcdserverpb.Auth.UserDelete"},
    {"auth/user/changepw", "etcdserverpb.Auth.UserChangePassword"},
    {"auth/user/grant", "etcdserverpb.Auth.UserGrantRole"},
    {"auth/user/revoke", "etcdserverpb.Auth.UserRevokeRole"},
    {"auth/role/add", "etcdserverpb.Auth.RoleAdd"},
    {"auth/role/get", "etcdserverpb.Auth.RoleGet"},
    {"auth/role/list", "etcdserverpb.Auth.RoleList"},
    {"auth/role/delete", "etcdserverpb.Auth.RoleDelete"},
    {"auth/role/grant", "etcdserverpb.Auth.RoleGrantPermission"},
    {"auth/role/revoke", "etcdserverpb.Auth.RoleRevokePermission"},
    {"lock/lock", "v3lockpb.Lock.Lock"},
    {"lock/unlock", "v3lockpb.Lock.Unlock"},
    {"election/campaign", "v3electionpb.Election.Campaign"},
    {"election/proclaim", "v3electionpb.Election.Proclaim"},
    {"election/leader", "v3electionpb.Election.Leader"},
    {"election/observe", "v3electionpb.Election.Observe"},
    {"election/resign", "v3electionpb.Election.Resign"},

    // The native API.
    {"kvd/kv/put", "kvd.v1.KV.Put"},
    {"kvd/kv/putwithttl", "kvd.v1.KV.PutWithTtl"},
    {"kvd/kv/get", "kvd.v1.KV.Get"},
    {"kvd/kv/batchget", "kvd.v1.KV.BatchGet"},
    {"kvd/kv/getttl", "kvd.v1.KV.GetTtl"},
    {"kvd/kv/delete", "kvd.v1.KV.Delete"},
    {"kvd/kv/deleteprefix", "kvd.v1.KV.DeletePrefix"},
    {"kvd/kv/batch", "kvd.v1.KV.Batch"},
    {"kvd/kv/increment", "kvd.v1.KV.Increment"},
    {"kvd/kv/opensession", "kvd.v1.KV.OpenSession"},
    {"kvd/kv/grantlease", "kvd.v1.KV.GrantLease"},
    {"kvd/kv/renewlease", "kvd.v1.KV.RenewLease"},
    {"kvd/kv/revokelease", "kvd.v1.KV.RevokeLease"},
    {"kvd/kv/lock", "kvd.v1.KV.Lock"},
    {"kvd/kv/scan", "kvd.v1.KV.Scan"},
    {"kvd/kv/watch", "kvd.v1.KV.Watch"},
    {"kvd/kv/authenticate", "kvd.v1.KV.Authenticate"},

    // The remaining paths are for the console.
    {"kvd/status", "kvd.v1.Admin.ClusterStatus"},
    {"kvd/activity", "kvd.v1.Admin.Activity"},
    {"kvd/browse/children", "kvd.v1.Browse.Children"},
    {"kvd/browse/search", "kvd.v1.Browse.Search"},
    {"kvd/browse/value", "kvd.v1.Browse.Value"},
    {"kvd/browse/leases", "kvd.v1.Browse.Leases"},
    {"kvd/browse/locks", "kvd.v1.Browse.Locks"},
});

}  // namespace kv::api
