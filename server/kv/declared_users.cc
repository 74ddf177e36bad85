#include "server/kv/declared_users.h"

#include <functional>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/principal.h"
#include "base/text.h"
#include "server/kv/errors.h"
#include "server/kv/users.h"

namespace kv {
namespace {

std::string OwnRole(std::string_view user) { return std::string(kDeclaredRolePrefix).append(user); }

// Whether `role` is the declared role of a different user. Root never owns a declared role.
bool IsRoleOfAnother(std::string_view user, std::string_view role) {
  return role.starts_with(kDeclaredRolePrefix) && (user == kRoot || role != OwnRole(user));
}

std::set<std::string, std::less<>> DeclaredRoles(const UserDeclaration::User& user) {
  std::set<std::string, std::less<>> roles(user.roles().begin(), user.roles().end());
  roles.insert(OwnRole(user.name()));
  return roles;
}

std::vector<Permission> DeclaredPermissions(const UserDeclaration::User& user) {
  std::map<std::string, int32_t> types;
  for (const std::string& prefix : user.read()) types[prefix] = Permission::kRead;
  for (const std::string& prefix : user.readwrite()) types[prefix] = Permission::kReadWrite;
  std::vector<Permission> sorted;
  for (const auto& [prefix, type] : types) sorted.push_back({type, prefix, EndOfPrefix(prefix)});
  return sorted;
}

bool MatchesDeclaration(const Users& state, const UserDeclaration::User& wanted) {
  const User* user = state.Find(wanted.name());
  const Role* role = state.roles.Find(OwnRole(wanted.name()));
  if (user == nullptr || role == nullptr) return false;
  if (wanted.no_password() && !user->no_password) return false;
  if (!wanted.hash().empty() && wanted.hash() != user->password_hash) return false;
  return user->roles == DeclaredRoles(wanted) && role->permissions == DeclaredPermissions(wanted);
}

void DeclareUser(Users& state, const UserDeclaration::User& wanted) {
  const bool added = !state.users.contains(wanted.name());
  User user = state.users.Copy(wanted.name());
  const bool new_hash = !wanted.hash().empty() && wanted.hash() != user.password_hash;
  if (added || new_hash || (wanted.no_password() && !user.no_password)) {
    user.password_hash = wanted.hash();
    user.no_password = wanted.no_password();
    user.password_revision = state.revision;
  }
  user.roles = DeclaredRoles(wanted);
  if (user.roles.contains(kObserverRole)) {
    state.roles.Set(kObserverRole, state.roles.Copy(kObserverRole));
  }
  state.users.Set(wanted.name(), std::move(user));
  Role role;
  role.permissions = DeclaredPermissions(wanted);
  UpdateRanges(role);
  state.roles.Set(OwnRole(wanted.name()), std::move(role));
}

}  // namespace

bool IsDeclared(const Users& state, std::string_view user) {
  const User* found = state.Find(user);
  return user != kRoot && found != nullptr && found->roles.contains(OwnRole(user));
}

UserDeclaration ChangesFor(const Users& state, const UserDeclaration& wanted) {
  // Find the declared roles that were granted to the wrong user. Listing their owners as changed
  // triggers a DECLARE_USERS command, which revokes those grants. Root can make such a grant
  // through a member that has no valid users file.
  std::set<std::string_view> misassigned_roles;
  for (const auto& [name, user] : state.users) {
    for (const std::string& role : user.roles) {
      if (IsRoleOfAnother(name, role)) misassigned_roles.insert(role);
    }
  }
  UserDeclaration changes;
  changes.set_revision(state.revision);
  std::set<std::string> wanted_roles;
  for (const UserDeclaration::User& user : wanted.users()) {
    const std::string role = OwnRole(user.name());
    wanted_roles.insert(role);
    if (!MatchesDeclaration(state, user) || misassigned_roles.contains(role)) {
      *changes.add_users() = user;
    }
  }
  for (const auto& [name, role] : state.roles) {
    if (name.starts_with(kDeclaredRolePrefix) && !wanted_roles.contains(name)) {
      changes.add_removed(name.substr(kDeclaredRolePrefix.size()));
    }
  }
  return changes;
}

absl::Status DeclareUsers(Users& state, const UserDeclaration& changes) {
  if (changes.revision() != state.revision) {
    return absl::AbortedError(
        "the users changed after the leader compared them with the users file");
  }
  ++state.revision;
  for (const std::string& name : changes.removed()) {
    if (IsDeclared(state, name)) state.users.Erase(name);
    state.roles.Erase(OwnRole(name));
  }
  for (const UserDeclaration::User& user : changes.users()) {
    if (user.name().empty() || user.name() == kRoot) return MalformedCommandError("declared user");
    DeclareUser(state, user);
  }
  RevokeRolesIf(state, IsRoleOfAnother);
  return absl::OkStatus();
}

}  // namespace kv
