// Declared users are the ones listed in --auth-users-file. The leader compares that file with the
// replicated state, and proposes the differences as a single DECLARE_USERS command.
//
// A declared user NAME has the role kvd:declared:NAME, which holds the user's permissions and also
// marks the user as declared. Using a role lets the mark survive a backup in etcd's format.
#pragma once

#include <cstdint>
#include <string_view>

#include "absl/status/status.h"
#include "proto/internal/command.pb.h"
#include "storage/mvcc/users.h"

namespace kv {

// The cluster version that added DECLARE_USERS.
inline constexpr uint32_t kDeclaredUsersVersion = 3;
inline constexpr std::string_view kDeclaredRolePrefix = "kvd:declared:";

using kvd::internal::UserDeclaration;

bool IsDeclared(const Users& state, std::string_view user);

// Returns the changes needed to make the declared users in `state` match `wanted`.
UserDeclaration ChangesFor(const Users& state, const UserDeclaration& wanted);
inline bool IsEmpty(const UserDeclaration& changes) {
  return changes.users().empty() && changes.removed().empty();
}

// Applies DECLARE_USERS. After an error, `state` must be discarded.
absl::Status DeclareUsers(Users& state, const UserDeclaration& changes);

}  // namespace kv
