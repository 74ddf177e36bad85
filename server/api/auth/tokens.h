// Issues authentication tokens, and resolves a token to its principal. Thread-safe.
//
// Besides JWTs, kvd has its own token format:
//
//   base64url(signature, u64 revision, u64 first expiry in Unix milliseconds, nonce, user)
//
// Someone who has a copy of the replicated state, such as a backup, must not be able to forge
// tokens indefinitely. A member therefore accepts a token in only two cases:
//
// - The token is recorded: the issuing member has replicated its hash. A backup doesn't reveal such
//   tokens, because their nonce is never stored. They stay valid when the signing key changes.
// - The token has a valid signature: an HMAC-SHA256 of the user's password hash and the rest of the
//   token, under the current signing key. This allows authentication without a quorum. Anyone with
//   a backup can forge such tokens until the password or key changes, so using one never records or
//   extends it.
//
// The leader rotates the signing key every hour and after a member is removed, and disabling
// authentication deletes it. A restored cluster has a new ID, so it accepts neither the recorded
// tokens nor the key from the backup.
//
// A recorded token expires 1 to 1.1 times the TTL after its last use on any member. When a member
// sees a use, it records a later expiry, at most once per TTL/20. Within such a period, a member
// issues the same token to the same user, which limits how many tokens a user can create.
//
// All times are cluster time (server/replica/cluster_clock.h), so a token expires at the same
// moment on all members, whatever their wall clocks show.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <unordered_map>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "base/principal.h"
#include "server/api/auth/jwt.h"
#include "server/api/auth/secrets.h"
#include "server/api/auth/service_accounts.h"
#include "server/api/auth/settings.h"
#include "server/kv/users.h"

namespace kv {
class KvStore;
}

namespace kv::auth {

class TokenProvider {
 public:
  struct Parts {  // Dependencies. They must outlive this object.
    const KvStore* store = nullptr;
    uint64_t cluster_id = 0;
    uint64_t member_id = 0;
    const JwtKeys* jwt = nullptr;                 // Null unless the settings ask for JWTs.
    ServiceAccounts* service_accounts = nullptr;  // May be null.
    Sources sources = {};
    std::function<std::optional<absl::Time>()> cluster_time = [] { return std::nullopt; };
  };
  TokenProvider(Settings settings, const Parts& parts)
      : settings_(std::move(settings)), parts_(parts) {}

  // The value to pass as `now` below: the cluster time, or the wall clock until that is available.
  absl::Time Now() const;

  // Returns a token for `principal`. Signing a JWT may take milliseconds.
  absl::StatusOr<std::string> Issue(const Principal& principal, absl::Time now);
  // Whether a token from Issue still has to be replicated, which the next RecordCommand does.
  bool NeedsRecord(const std::string& token) const;

  // Returns the token's principal, or Principal::Invalid() if the token is forged or expired, and
  // extends a recorded token. Password changes are checked later, by Permissions. Fails with
  // UNAVAILABLE if this member lacks the keys needed to verify the token. Never blocks.
  absl::StatusOr<Principal> Use(const std::string& token, absl::Time now);
  // Returns the auth revision in the token without verifying it, or 0 if the token has none.
  static uint64_t RevisionOf(const std::string& token);
  // Returns the user in one of kvd's own tokens without verifying it. Empty for anything else.
  static std::string UserOf(const std::string& token);

  // Call the next two functions several times a second, and propose any returned command to Raft.
  // Each keeps returning a command until its change has been applied.
  std::optional<std::string> RecordCommand(absl::Time now);  // Records and extends tokens.
  // Rotates the signing key if that is due. Call it only on the leader.
  std::optional<std::string> KeyCommand(absl::Time now) const;

 private:
  struct VerifiedToken {
    Principal principal;
    absl::Time end;
    std::optional<TokenId> id = {};  // Set only for recorded tokens, which are extended when used.
  };
  absl::Duration period() const { return settings_.token_ttl / 20; }
  absl::Time ExpiryAfterUse(absl::Time now) const;
  Principal Extend(VerifiedToken& cached, absl::Time now) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  TokenId IdOf(const std::string& token) const;
  std::string IssueOwn(const Principal& principal, absl::Time now);
  std::optional<VerifiedToken> FindRecorded(const std::string& token);
  Principal VerifySignature(const std::string& token, absl::Time now) const;
  absl::StatusOr<std::optional<VerifiedToken>> VerifyJwt(const std::string& token,
                                                         absl::Time now) const;

  const Settings settings_;
  const Parts parts_;
  const std::string nonce_key_ = parts_.sources.secret();

  Mutex mutex_;
  // A cache of verified tokens: recorded tokens and JWTs.
  std::unordered_map<std::string, VerifiedToken> cache_ ABSL_GUARDED_BY(mutex_);
  size_t cache_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  TokenExpiries unreplicated_ ABSL_GUARDED_BY(mutex_);  // Records that are not replicated yet.
  // Caches the JWTs issued in the current second by user and revision, to avoid signing the same
  // claims twice.
  std::map<std::pair<std::string, uint64_t>, std::string> recent_jwts_ ABSL_GUARDED_BY(mutex_);
  int64_t recent_jwts_second_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace kv::auth
