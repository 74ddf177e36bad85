// Value types for the stored users, roles and token signing key. They share a single metadata row
// that is rewritten on every change, which is why their total size is limited.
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

inline constexpr size_t kUsersBytesMax = size_t{4} << 20;  // An encoded user takes about 100 bytes.
inline constexpr char kRoot[] = "root";  // The name of both the root user and the root role.

struct Permission {
  static constexpr int32_t kRead = 0, kWrite = 1, kReadWrite = 2;  // See authpb.Permission.Type.
  int32_t type = kRead;
  std::string key;
  std::string range_end;
  friend bool operator==(const Permission&, const Permission&) = default;
};

struct Role {
  std::vector<Permission> permissions;  // The permissions are sorted by key.
  // Derived from `permissions`: sorted ranges that neither overlap nor touch.
  std::vector<KeyRange> readable;
  std::vector<KeyRange> writable;
};

void UpdateRanges(Role& role);  // Call it after changing role.permissions.

struct User {
  std::string password_hash;  // A bcrypt hash. If it is empty, no password matches.
  bool no_password = false;
  // The Users::revision at which the password was last set. Older tokens are invalid.
  uint64_t password_revision = 0;
  std::set<std::string, std::less<>> roles = {};
};

// The key that signs tokens (server/api/auth/tokens.h).
struct SigningKey {
  std::string secret = {};
  uint64_t cluster_id = 0;  // The only cluster in which the key is valid, or 0 if there is no key.
  int64_t created = 0;      // The creation time in Unix milliseconds.
  // The sum of the IDs of all removed members when the key was created. Removing another member
  // changes the sum, which causes the key to be replaced.
  uint64_t removed_members = 0;
};

struct Users {
  bool enabled = false;
  uint64_t revision = 1;           // As in etcd, every change except AuthEnable increments it.
  uint64_t disabled_revision = 0;  // The last AuthDisable's revision. Older tokens are invalid.
  std::map<std::string, User, std::less<>> users;
  std::map<std::string, Role, std::less<>> roles;
  SigningKey signing_key;

  const User* Find(std::string_view name) const;  // Returns null if there is no such user.
};

inline constexpr std::string_view kUsersRow = "users";  // The name of the metadata row.
std::string Encode(const Users& state);
std::optional<Users> DecodeUsers(std::string_view bytes);  // Returns nullopt for malformed bytes.
absl::StatusOr<Users> UsersOf(const View& state);  // Reads kUsersRow, and may block on the disk.

}  // namespace kv
