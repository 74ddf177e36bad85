#include "server/kv/users.h"

#include <algorithm>
#include <functional>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/declared_users.h"
#include "server/kv/errors.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

absl::Status BumpRevision(Users& state) {
  ++state.revision;
  return absl::OkStatus();
}

// Stores `user`, with the new password.
absl::Status SetPassword(Users& state, std::string_view name, User user, const std::string& hash) {
  if (!user.no_password) user.password_hash = hash;
  user.password_revision = state.revision + 1;
  state.users.Set(name, std::move(user));
  return BumpRevision(state);
}

absl::Status Enable(Users& state, const etcdserverpb::AuthEnableRequest&) {
  const User* root = state.Find(kRoot);
  if (root == nullptr) return ToStatus(api::Error::kRootUserNotExist);
  if (!root->roles.contains(kRoot)) return ToStatus(api::Error::kRootRoleNotExist);
  state.enabled = true;
  return absl::OkStatus();
}

absl::Status Disable(Users& state, const etcdserverpb::AuthDisableRequest&) {
  if (state.enabled) {
    state.enabled = false;
    ++state.revision;
    state.disabled_revision = state.revision;
  }
  // Erase the token signing key. Without authentication, any client can download a snapshot, which
  // would reveal the key.
  state.signing_key = {};
  return absl::OkStatus();
}

absl::Status AddUser(Users& state, const kvd::internal::Password& request) {
  if (request.user().empty()) return ToStatus(api::Error::kUserEmpty);
  if (state.users.contains(request.user())) return ToStatus(api::Error::kUserAlreadyExists);
  return SetPassword(state, request.user(),
                     {.password_hash = {}, .no_password = request.no_password()}, request.hash());
}

absl::Status DeleteUser(Users& state, const etcdserverpb::AuthUserDeleteRequest& request) {
  if (state.enabled && request.name() == kRoot) return ToStatus(api::Error::kInvalidAuthMgmt);
  if (!state.users.Erase(request.name())) return ToStatus(api::Error::kUserNotFound);
  return BumpRevision(state);
}

absl::Status ChangePassword(Users& state, const kvd::internal::Password& request) {
  const User* user = state.Find(request.user());
  if (user == nullptr) return ToStatus(api::Error::kUserNotFound);
  return SetPassword(state, request.user(), *user, request.hash());
}

absl::Status GrantRole(Users& state, const etcdserverpb::AuthUserGrantRoleRequest& request) {
  if (!state.users.contains(request.user())) return ToStatus(api::Error::kUserNotFound);
  if (request.role() != kRoot && !state.roles.contains(request.role())) {
    return ToStatus(api::Error::kRoleNotFound);
  }
  User user = state.users.Copy(request.user());
  if (!user.roles.insert(request.role()).second) return absl::OkStatus();
  state.users.Set(request.user(), std::move(user));
  return BumpRevision(state);
}

absl::Status RevokeRole(Users& state, const etcdserverpb::AuthUserRevokeRoleRequest& request) {
  if (state.enabled && request.name() == kRoot && request.role() == kRoot) {
    return ToStatus(api::Error::kInvalidAuthMgmt);
  }
  if (!state.users.contains(request.name())) return ToStatus(api::Error::kUserNotFound);
  User user = state.users.Copy(request.name());
  if (user.roles.erase(request.role()) == 0) return ToStatus(api::Error::kRoleNotGranted);
  state.users.Set(request.name(), std::move(user));
  return BumpRevision(state);
}

absl::Status AddRole(Users& state, const etcdserverpb::AuthRoleAddRequest& request) {
  if (request.name().empty()) return ToStatus(api::Error::kRoleEmpty);
  if (state.roles.contains(request.name())) return ToStatus(api::Error::kRoleAlreadyExists);
  state.roles.Set(request.name(), {});
  return BumpRevision(state);
}

absl::Status DeleteRole(Users& state, const etcdserverpb::AuthRoleDeleteRequest& request) {
  if (state.enabled && request.role() == kRoot) return ToStatus(api::Error::kInvalidAuthMgmt);
  if (!state.roles.Erase(request.role())) return ToStatus(api::Error::kRoleNotFound);
  RevokeRolesIf(state,
                [&](std::string_view, std::string_view role) { return role == request.role(); });
  return BumpRevision(state);
}

absl::Status GrantPermission(Users& state,
                             const etcdserverpb::AuthRoleGrantPermissionRequest& request) {
  if (!request.has_perm()) return ToStatus(api::Error::kPermissionNotGiven);
  Permission granted{request.perm().permtype(), request.perm().key(), request.perm().range_end()};
  if (granted.key.empty() || KeyRange::FromRequest(granted.key, granted.range_end).empty()) {
    return ToStatus(api::Error::kInvalidAuthMgmt);
  }
  if (!state.roles.contains(request.name())) return ToStatus(api::Error::kRoleNotFound);
  Role role = state.roles.Copy(request.name());
  std::vector<Permission>& permissions = role.permissions;
  // The permissions are sorted by key. Update the one for the same range, or insert a new one.
  const auto same_key = std::ranges::equal_range(permissions, granted.key, {}, &Permission::key);
  const auto same = std::ranges::find(same_key, granted.range_end, &Permission::range_end);
  if (same != same_key.end()) {
    same->type = granted.type;
  } else {
    permissions.insert(same, std::move(granted));
  }
  UpdateRanges(role);
  state.roles.Set(request.name(), std::move(role));
  return BumpRevision(state);
}

absl::Status RevokePermission(Users& state,
                              const etcdserverpb::AuthRoleRevokePermissionRequest& request) {
  if (!state.roles.contains(request.role())) return ToStatus(api::Error::kRoleNotFound);
  Role role = state.roles.Copy(request.role());
  const size_t revoked = std::erase_if(role.permissions, [&](const Permission& each) {
    return each.key == request.key() && each.range_end == request.range_end();
  });
  if (revoked == 0) return ToStatus(api::Error::kPermissionNotGranted);
  UpdateRanges(role);
  state.roles.Set(request.role(), std::move(role));
  return BumpRevision(state);
}

absl::Status SetSigningKey(Users& state, const kvd::internal::SigningKey& request) {
  if (state.enabled) {
    state.signing_key = {request.key(), request.cluster_id(), request.created(),
                         request.removed_members()};
  }
  return absl::OkStatus();
}

absl::Status SetRootPassword(Users& state, const kvd::internal::Password& request) {
  User root = state.users.Copy(kRoot);
  // This is a compare-and-swap, because several members may try to set the password at once.
  if (root.password_hash != request.replaced_hash()) {
    return absl::AbortedError("another member has already set the root password");
  }
  root.no_password = false;
  root.roles.insert(kRoot);
  state.roles.Set(kRoot, state.roles.Copy(kRoot));
  state.enabled = true;
  return SetPassword(state, kRoot, std::move(root), request.hash());
}

template <typename Request>
absl::Status ParseAndApply(Users& state, const CommandView& command,
                           absl::Status (*change)(Users&, const Request&)) {
  ASSIGN_OR_RETURN(const Request request, BodyOf<Request>(command));
  return change(state, request);
}

bool KeepsAccess(const User& before, const User& after) {
  return after.password_revision == before.password_revision &&
         std::ranges::includes(after.roles, before.roles);
}

bool KeepsAccess(const Role& before, const Role& after) {
  auto next = after.permissions.begin();  // Both lists have the same order, so one pass is enough.
  return std::ranges::all_of(before.permissions, [&](const Permission& each) {
    next = std::find(next, after.permissions.end(), each);
    return next != after.permissions.end();
  });
}

template <typename Value>
bool AllKeepAccess(const SharedMap<Value>& before, const SharedMap<Value>& after) {
  bool all = true;
  after.VisitChangesSince(before, [&all](std::string_view, const Value* old, const Value* now) {
    if (old != nullptr && (now == nullptr || !KeepsAccess(*old, *now))) all = false;
  });
  return all;
}

}  // namespace

bool OnlyAddsPermissions(const Users& before, const Users& after) {
  if (!after.enabled) return true;
  // Enabling authentication revokes anonymous access, and disabling it in between or changing the
  // signing key invalidates tokens.
  return before.enabled && before.disabled_revision == after.disabled_revision &&
         before.signing_key.secret == after.signing_key.secret &&
         AllKeepAccess(before.users, after.users) && AllKeepAccess(before.roles, after.roles);
}

void RevokeRolesIf(Users& state,
                   absl::FunctionRef<bool(std::string_view user, std::string_view role)> revokes) {
  for (const SharedMap<User> before = state.users; const auto& [name, user] : before) {
    const auto is_revoked = std::bind_front(revokes, std::string_view(name));
    if (std::ranges::none_of(user.roles, is_revoked)) continue;
    User changed = user;
    std::erase_if(changed.roles, is_revoked);
    state.users.Set(name, std::move(changed));
  }
}

absl::Status ChangeUsers(Users& state, const CommandView& command) {
  const auto with = [&](auto change) { return ParseAndApply(state, command, change); };
  switch (command.kind) {
    case kvd::internal::AUTH_ENABLE:
      return with(Enable);
    case kvd::internal::AUTH_DISABLE:
      return with(Disable);
    case kvd::internal::USER_ADD:
      return with(AddUser);
    case kvd::internal::USER_DELETE:
      return with(DeleteUser);
    case kvd::internal::USER_CHANGE_PASSWORD:
      return with(ChangePassword);
    case kvd::internal::USER_GRANT_ROLE:
      return with(GrantRole);
    case kvd::internal::USER_REVOKE_ROLE:
      return with(RevokeRole);
    case kvd::internal::ROLE_ADD:
      return with(AddRole);
    case kvd::internal::ROLE_DELETE:
      return with(DeleteRole);
    case kvd::internal::ROLE_GRANT_PERMISSION:
      return with(GrantPermission);
    case kvd::internal::ROLE_REVOKE_PERMISSION:
      return with(RevokePermission);
    case kvd::internal::SIGNING_KEY:
      return with(SetSigningKey);
    case kvd::internal::ROOT_PASSWORD:
      return with(SetRootPassword);
    case kvd::internal::DECLARE_USERS:
      return with(DeclareUsers);
    default:
      return MalformedCommandError("user or role change");
  }
}

std::string Encode(const TokenExpiries& expiries) {
  std::string out;
  for (const auto& [id, end] : expiries) {
    PutU64(out, id.first);
    PutU64(out, id.second);
    PutU64(out, static_cast<uint64_t>(end));
  }
  return out;
}

std::optional<TokenExpiries> DecodeTokenExpiries(std::string_view bytes) {
  TokenExpiries expiries;
  for (ByteReader in(bytes); !in.AtEnd();) {
    const TokenId id{in.U64(), in.U64()};
    expiries[id] = static_cast<int64_t>(in.U64());
    if (!in.ok()) return std::nullopt;
  }
  return expiries;
}

std::string ExtendTokensCommand(const TokenExpiries& later, int64_t now) {
  kvd::internal::TokenExtension body;
  body.set_ends(Encode(later));
  body.set_now(now);
  return EncodeCommand(kvd::internal::TOKEN_EXTENSION, body.SerializeAsString());
}

absl::Status ExtendTokens(TokenExpiries& expiries, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::TokenExtension>(command));
  const std::optional<TokenExpiries> later = DecodeTokenExpiries(request.ends());
  if (!later) return MalformedCommandError(request.GetTypeName());
  std::erase_if(expiries, [&request](const auto& token) { return token.second < request.now(); });
  for (const auto& [id, end] : *later) {
    if (expiries.size() < kRecordedTokensMax || expiries.contains(id)) {
      expiries[id] = std::max(expiries[id], end);
    }
  }
  return absl::OkStatus();
}

}  // namespace kv
