// Users, roles and what members need for tokens: a part of the replicated state. Value types. Only
// commands of the log change them, with the rules and errors of etcd.
//
// Each change writes the whole state again, so its size is limited.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "server/kv/command.h"
#include "storage/keys.h"

namespace kv {

inline constexpr size_t kUsersBytesMax = size_t{4} << 20;  // Encoded; a user takes about 100.
inline constexpr char kRoot[] = "root";                    // The name of a user and of a role.

struct Permission {
  int32_t type = 0;  // authpb.Permission.Type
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

std::string Encode(const Users& state);
std::optional<Users> DecodeUsers(std::string_view bytes);  // Nothing if the bytes are malformed.

// Whether `after` allows every login and request that `before` allows, with the same signing key.
bool OnlyAddsRights(const Users& before, const Users& after);

bool ChangesUsers(uint32_t kind);
// Applies such a command. After an error, `state` must be dropped.
absl::Status ChangeUsers(Users& state, const CommandView& command);

// A hash of a token. It has 128 bits, so that nobody finds another token for an id in a backup.
using TokenId = std::pair<uint64_t, uint64_t>;
// The tokens that members have issued, and when each ends: Unix time in milliseconds.
using TokenEnds = std::map<TokenId, int64_t>;
inline constexpr size_t kTokenEndsMax = 100'000;  // Further tokens are not recorded.

std::string Encode(const TokenEnds& ends);
std::optional<TokenEnds> DecodeTokenEnds(std::string_view bytes);
// Makes a command that records `later` ends, and drops the tokens that ended before `now`.
std::string ExtendTokensCommand(const TokenEnds& later, int64_t now);
absl::Status ExtendTokens(TokenEnds& ends, const CommandView& command);

}  // namespace kv
