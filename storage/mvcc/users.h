// The users, roles and token signing key, and the metadata rows that store them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "storage/mvcc/keys.h"
#include "storage/mvcc/shared_map.h"

namespace kv {

class Batch;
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

// The size that one user or role adds to Encode(Users).
size_t EncodedBytes(std::string_view name, const User& user);
size_t EncodedBytes(std::string_view name, const Role& role);

// Copying takes constant time.
struct Users {
  bool enabled = false;
  uint64_t revision = 1;           // As in etcd, every change except AuthEnable increments it.
  uint64_t disabled_revision = 0;  // The last AuthDisable's revision. Older tokens are invalid.
  SharedMap<User> users;
  SharedMap<Role> roles;
  SigningKey signing_key;
  bool has_separate_rows = false;  // Whether each user and role is stored in its own row.

  // Returns null if there is no such user.
  const User* Find(std::string_view name) const { return users.Find(name); }
};

// The encoding that kUsersBytesMax limits and View::HashState covers, so it must not change.
std::string Encode(const Users& state);
size_t EncodedBytes(const Users& state);  // Encode(state).size(), in constant time.
std::optional<Users> DecodeUsers(std::string_view bytes);  // Returns nullopt for malformed bytes.

// From this cluster version on, each user and role is stored in its own row.
inline constexpr uint32_t kSeparateUserRowsVersion = 5;

// Writes the rows in which `after` differs from `before`, which must be what is stored so far. With
// `after.has_separate_rows` unset, that is one row with everything.
void WriteUsers(Batch& batch, const Users& before, const Users& after);
// These may block on the disk. EncodedUsersOf returns Encode(UsersOf(state)) without decoding
// anything, or an empty string if the users have never been written.
absl::StatusOr<Users> UsersOf(const View& state);
absl::StatusOr<std::string> EncodedUsersOf(const View& state);

}  // namespace kv
