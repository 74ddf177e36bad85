// Reads --auth-users-file and the password files that it refers to (see docs/operate/security.md).
#pragma once

#include <map>
#include <string>

#include "absl/status/statusor.h"
#include "server/api/auth/passwords.h"
#include "server/api/auth/secrets.h"
#include "server/api/auth/settings.h"
#include "server/kv/declared_users.h"

namespace kv::auth {

struct UsersFile {
  UserDeclaration declared;  // The users, without hashes.
  // Keyed by user name. Omits passwords whose file is unreadable or invalid.
  std::map<std::string, PasswordFile> passwords;
  absl::Status password_error;  // The error for the first omitted password.
  // A hash of `declared` and `passwords`. Never show it to clients, because they could use it to
  // guess the passwords offline.
  std::string digest;
};

// Fails with NOT_FOUND if the file does not exist. Error messages may contain user names. Blocks on
// disk I/O.
absl::StatusOr<UsersFile> ReadUsersFile(const Settings& settings, const Sources& sources);

}  // namespace kv::auth
