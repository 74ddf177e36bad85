// Applies the commands that change users, roles (storage/mvcc/users.h) and token expiry times,
// following etcd's rules and errors.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/status/status.h"
#include "server/kv/command.h"
#include "storage/mvcc/users.h"

namespace kv {

// Whether the change from `before` to `after` revokes nothing: no credential, permission or
// signing key.
bool OnlyAddsPermissions(const Users& before, const Users& after);

// Applies a command of CommandTraits::Part::kUsers. After an error, `state` must be discarded.
absl::Status ChangeUsers(Users& state, const CommandView& command);

// A 128-bit hash of a token. Backups contain these ids, so finding a preimage must be infeasible.
using TokenId = std::pair<uint64_t, uint64_t>;
// The expiry time of each issued token, in Unix milliseconds.
using TokenExpiries = std::map<TokenId, int64_t>;
inline constexpr size_t kRecordedTokensMax = 100'000;  // Further tokens are not recorded.

std::string Encode(const TokenExpiries& expiries);
std::optional<TokenExpiries> DecodeTokenExpiries(std::string_view bytes);
// Makes a command that records the expiry times in `later`, and drops tokens expired before `now`.
std::string ExtendTokensCommand(const TokenExpiries& later, int64_t now);
absl::Status ExtendTokens(TokenExpiries& expiries, const CommandView& command);

}  // namespace kv
