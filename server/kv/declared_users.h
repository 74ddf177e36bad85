// The users of --auth-users-file in the replicated state, and the command DECLARE_USERS.
//
// The user NAME has the role kvd:declared:NAME. That role holds the permissions, and marks the user
// as declared. So the mark needs no field in the state, and survives a backup in etcd's format.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"
#include "proto/internal/command.pb.h"
#include "storage/mvcc/users.h"

namespace kv {

inline constexpr uint32_t kDeclaredUsersVersion = 3;  // The first machine version with the command.
inline constexpr std::string_view kDeclaredRolePrefix = "kvd:declared:";

using kvd::internal::UserDeclaration;

bool IsDeclared(const Users& state, std::string_view user);

// Returns the changes after which `state` has exactly the declared users in `wanted`.
UserDeclaration ChangesFor(const Users& state, const UserDeclaration& wanted);
inline bool IsEmpty(const UserDeclaration& changes) {
  return changes.users().empty() && changes.removed().empty();
}

// Applies DECLARE_USERS. After an error, `state` must be discarded.
absl::Status DeclareUsers(Users& state, const UserDeclaration& changes);

}  // namespace kv
