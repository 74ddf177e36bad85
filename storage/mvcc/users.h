// Users, roles and the key for tokens, as the state stores them. Value types. They are all in one
// metadata row. Each change writes that row again, so its size is limited.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "storage/mvcc/keys.h"

namespace kv {

class View;

inline constexpr size_t kUsersBytesMax = size_t{4} << 20;  // Encoded; a user takes about 100.
inline constexpr char kRoot[] = "root";                    // The name of a user and of a role.

struct Permission {
  static constexpr int32_t kRead = 0, kWrite = 1, kReadWrite = 2;  // As authpb.Permission.Type.
  int32_t type = kRead;
  std::string key;
  std::string range_end;
  friend bool operator==(const Permission&, const Permission&) = default;
};

struct Role {
  std::vector<Permission> permissions;  // Sorted by key.
  // The same as sorted ranges that neither overlap nor touch.
  std::vector<KeyRange> readable;
  std::vector<KeyRange> writable;
};

void UpdateRanges(Role& role);  // Call it after a change of the permissions.

struct User {
  std::string password_hash;  // bcrypt. Empty: no password is right.
  bool no_password = false;
  uint64_t password_revision = 0;  // Older logins have ended.
  std::set<std::string, std::less<>> roles = {};
};

// The key that signs tokens (server/auth/tokens.h).
struct SigningKey {
  std::string secret = {};
  uint64_t cluster_id = 0;       // It is valid only in this cluster. 0: there is no key.
  int64_t created = 0;           // Unix milliseconds.
  uint64_t removed_members = 0;  // The sum of their ids when it was made.
};

struct Users {
  bool enabled = false;
  uint64_t revision = 1;           // Counts the changes, except AuthEnable, as in etcd.
  uint64_t disabled_revision = 0;  // Of the last AuthDisable. Older logins have ended.
  std::map<std::string, User, std::less<>> users;
  std::map<std::string, Role, std::less<>> roles;
  SigningKey signing_key;

  const User* Find(std::string_view name) const;  // Null: there is none.
};

inline constexpr std::string_view kUsersRow = "users";  // The name of the metadata row.
std::string Encode(const Users& state);
std::optional<Users> DecodeUsers(std::string_view bytes);  // Nothing if the bytes are malformed.
absl::StatusOr<Users> UsersOf(const View& state);          // Reads the row. Blocks.

}  // namespace kv
