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

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "server/kv/command.h"
#include "storage/mvcc/users.h"

namespace kv {

// Returns true if all credentials, permissions and tokens that were valid in `before` are still
// valid in `after`.
bool OnlyAddsPermissions(const Users& before, const Users& after);

// Takes the matching roles away from their users. Visits all users.
void RevokeRolesIf(Users& state,
                   absl::FunctionRef<bool(std::string_view user, std::string_view role)> revokes);

// Applies a command that changes users or roles (CommandTraits::Part::kUsers). After an error,
// `state` may be partly modified and must be discarded.
absl::Status ChangeUsers(Users& state, const CommandView& command);

// A 128-bit hash of a token. Backups contain these hashes, so it must be infeasible to recover a
// token from one.
using TokenId = std::pair<uint64_t, uint64_t>;
// The expiry time of each issued token, in Unix milliseconds.
using TokenExpiries = std::map<TokenId, int64_t>;
inline constexpr size_t kRecordedTokensMax = 100'000;  // Further tokens are not recorded.

std::string Encode(const TokenExpiries& expiries);
std::optional<TokenExpiries> DecodeTokenExpiries(std::string_view bytes);
// Makes a command that extends each token in `later` to the expiry time given there, and forgets
// the tokens that expired before `now`.
std::string ExtendTokensCommand(const TokenExpiries& later, int64_t now);
absl::Status ExtendTokens(TokenExpiries& expiries, const CommandView& command);

}  // namespace kv
