#include "server/kv/users.h"

#include <algorithm>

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

absl::Status SetPassword(Users& state, User& user, const std::string& hash) {
  if (!user.no_password) user.password_hash = hash;
  user.password_revision = state.revision + 1;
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
  const auto [user, added] = state.users.try_emplace(request.user());
  if (!added) return ToStatus(api::Error::kUserAlreadyExists);
  user->second.no_password = request.no_password();
  return SetPassword(state, user->second, request.hash());
}

absl::Status DeleteUser(Users& state, const etcdserverpb::AuthUserDeleteRequest& request) {
  if (state.enabled && request.name() == kRoot) return ToStatus(api::Error::kInvalidAuthMgmt);
  if (state.users.erase(request.name()) == 0) return ToStatus(api::Error::kUserNotFound);
  return BumpRevision(state);
}

absl::Status ChangePassword(Users& state, const kvd::internal::Password& request) {
  const auto user = state.users.find(request.user());
  if (user == state.users.end()) return ToStatus(api::Error::kUserNotFound);
  return SetPassword(state, user->second, request.hash());
}

absl::Status GrantRole(Users& state, const etcdserverpb::AuthUserGrantRoleRequest& request) {
  const auto user = state.users.find(request.user());
  if (user == state.users.end()) return ToStatus(api::Error::kUserNotFound);
  if (request.role() != kRoot && !state.roles.contains(request.role())) {
    return ToStatus(api::Error::kRoleNotFound);
  }
  return user->second.roles.insert(request.role()).second ? BumpRevision(state) : absl::OkStatus();
}

absl::Status RevokeRole(Users& state, const etcdserverpb::AuthUserRevokeRoleRequest& request) {
  if (state.enabled && request.name() == kRoot && request.role() == kRoot) {
    return ToStatus(api::Error::kInvalidAuthMgmt);
  }
  const auto user = state.users.find(request.name());
  if (user == state.users.end()) return ToStatus(api::Error::kUserNotFound);
  if (user->second.roles.erase(request.role()) != 0) return BumpRevision(state);
  return ToStatus(api::Error::kRoleNotGranted);
}

absl::Status AddRole(Users& state, const etcdserverpb::AuthRoleAddRequest& request) {
  if (request.name().empty()) return ToStatus(api::Error::kRoleEmpty);
  if (state.roles.try_emplace(request.name()).second) return BumpRevision(state);
  return ToStatus(api::Error::kRoleAlreadyExists);
}

absl::Status DeleteRole(Users& state, const etcdserverpb::AuthRoleDeleteRequest& request) {
  if (state.enabled && request.role() == kRoot) return ToStatus(api::Error::kInvalidAuthMgmt);
  if (state.roles.erase(request.role()) == 0) return ToStatus(api::Error::kRoleNotFound);
  for (auto& [name, user] : state.users) user.roles.erase(request.role());
  return BumpRevision(state);
}

absl::Status GrantPermission(Users& state,
                             const etcdserverpb::AuthRoleGrantPermissionRequest& request) {
  if (!request.has_perm()) return ToStatus(api::Error::kPermissionNotGiven);
  Permission granted{request.perm().permtype(), request.perm().key(), request.perm().range_end()};
  if (granted.key.empty() || KeyRange::FromRequest(granted.key, granted.range_end).empty()) {
    return ToStatus(api::Error::kInvalidAuthMgmt);
  }
  const auto role = state.roles.find(request.name());
  if (role == state.roles.end()) return ToStatus(api::Error::kRoleNotFound);
  std::vector<Permission>& permissions = role->second.permissions;
  // The permissions are sorted by key. Update the one for the same range, or insert a new one.
  const auto same_key = std::ranges::equal_range(permissions, granted.key, {}, &Permission::key);
  const auto same = std::ranges::find(same_key, granted.range_end, &Permission::range_end);
  if (same != same_key.end()) {
    same->type = granted.type;
  } else {
    permissions.insert(same, std::move(granted));
  }
  UpdateRanges(role->second);
  return BumpRevision(state);
}

absl::Status RevokePermission(Users& state,
                              const etcdserverpb::AuthRoleRevokePermissionRequest& request) {
  const auto role = state.roles.find(request.role());
  if (role == state.roles.end()) return ToStatus(api::Error::kRoleNotFound);
  const size_t revoked = std::erase_if(role->second.permissions, [&](const Permission& each) {
    return each.key == request.key() && each.range_end == request.range_end();
  });
  if (revoked == 0) return ToStatus(api::Error::kPermissionNotGranted);
  UpdateRanges(role->second);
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
  User& root = state.users[kRoot];
  // This is a compare-and-swap, because several members may try to set the password at once.
  if (root.password_hash != request.replaced_hash()) {
    return absl::AbortedError("another member has already set the root password");
  }
  root.no_password = false;
  root.roles.insert(kRoot);
  state.roles.try_emplace(kRoot);
  state.enabled = true;
  return SetPassword(state, root, request.hash());
}

template <typename Request>
absl::Status ParseAndApply(Users& state, const CommandView& command,
                           absl::Status (*change)(Users&, const Request&)) {
  ASSIGN_OR_RETURN(const Request request, BodyOf<Request>(command));
  return change(state, request);
}

}  // namespace

bool OnlyAddsPermissions(const Users& before, const Users& after) {
  if (!after.enabled) return true;
  const auto user_keeps_access = [&after](const auto& old) {
    const User* user = after.Find(old.first);
    return user != nullptr && user->password_revision == old.second.password_revision &&
           std::ranges::includes(user->roles, old.second.roles);
  };
  const auto role_keeps_access = [&after](const auto& old) {
    const auto role = after.roles.find(old.first);
    if (role == after.roles.end()) return false;
    const std::vector<Permission>& now = role->second.permissions;
    auto next = now.begin();  // Both lists have the same order, so one pass is enough.
    return std::ranges::all_of(old.second.permissions, [&](const Permission& each) {
      next = std::find(next, now.end(), each);
      return next != now.end();
    });
  };
  // Enabling authentication revokes anonymous access, and disabling it in between or changing the
  // signing key invalidates tokens.
  return before.enabled && before.disabled_revision == after.disabled_revision &&
         before.signing_key.secret == after.signing_key.secret &&
         std::ranges::all_of(before.users, user_keeps_access) &&
         std::ranges::all_of(before.roles, role_keeps_access);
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
