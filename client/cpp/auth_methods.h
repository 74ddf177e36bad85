// The methods of the service etcdserverpb.Auth, for RpcClient::Call. Authenticate is not listed,
// because RpcClient calls it automatically.
#pragma once

#include "client/cpp/rpc_client.h"

namespace kv::client {

inline constexpr Method<pb::AuthEnableRequest, pb::AuthEnableResponse> kAuthEnable{
    "/etcdserverpb.Auth/AuthEnable", Kind::kWrite};
inline constexpr Method<pb::AuthDisableRequest, pb::AuthDisableResponse> kAuthDisable{
    "/etcdserverpb.Auth/AuthDisable", Kind::kWrite};
inline constexpr Method<pb::AuthStatusRequest, pb::AuthStatusResponse> kAuthStatus{
    "/etcdserverpb.Auth/AuthStatus", Kind::kRead};
inline constexpr Method<pb::AuthUserAddRequest, pb::AuthUserAddResponse> kUserAdd{
    "/etcdserverpb.Auth/UserAdd", Kind::kWrite};
inline constexpr Method<pb::AuthUserGetRequest, pb::AuthUserGetResponse> kUserGet{
    "/etcdserverpb.Auth/UserGet", Kind::kRead};
inline constexpr Method<pb::AuthUserListRequest, pb::AuthUserListResponse> kUserList{
    "/etcdserverpb.Auth/UserList", Kind::kRead};
inline constexpr Method<pb::AuthUserDeleteRequest, pb::AuthUserDeleteResponse> kUserDelete{
    "/etcdserverpb.Auth/UserDelete", Kind::kWrite};
inline constexpr Method<pb::AuthUserChangePasswordRequest, pb::AuthUserChangePasswordResponse>
    kUserChangePassword{"/etcdserverpb.Auth/UserChangePassword", Kind::kWrite};
inline constexpr Method<pb::AuthUserGrantRoleRequest, pb::AuthUserGrantRoleResponse> kUserGrantRole{
    "/etcdserverpb.Auth/UserGrantRole", Kind::kWrite};
inline constexpr Method<pb::AuthUserRevokeRoleRequest, pb::AuthUserRevokeRoleResponse>
    kUserRevokeRole{"/etcdserverpb.Auth/UserRevokeRole", Kind::kWrite};
inline constexpr Method<pb::AuthRoleAddRequest, pb::AuthRoleAddResponse> kRoleAdd{
    "/etcdserverpb.Auth/RoleAdd", Kind::kWrite};
inline constexpr Method<pb::AuthRoleGetRequest, pb::AuthRoleGetResponse> kRoleGet{
    "/etcdserverpb.Auth/RoleGet", Kind::kRead};
inline constexpr Method<pb::AuthRoleListRequest, pb::AuthRoleListResponse> kRoleList{
    "/etcdserverpb.Auth/RoleList", Kind::kRead};
inline constexpr Method<pb::AuthRoleDeleteRequest, pb::AuthRoleDeleteResponse> kRoleDelete{
    "/etcdserverpb.Auth/RoleDelete", Kind::kWrite};
inline constexpr Method<pb::AuthRoleGrantPermissionRequest, pb::AuthRoleGrantPermissionResponse>
    kRoleGrantPermission{"/etcdserverpb.Auth/RoleGrantPermission", Kind::kWrite};
inline constexpr Method<pb::AuthRoleRevokePermissionRequest, pb::AuthRoleRevokePermissionResponse>
    kRoleRevokePermission{"/etcdserverpb.Auth/RoleRevokePermission", Kind::kWrite};

}  // namespace kv::client
