// Issues tokens, and finds the login that a token proves. Thread-safe.
//
// kvd's own token is signed with the replicated key, so every member can verify it:
//
//   base64url(HMAC-SHA256 of the rest, u64 revision, u64 first end in Unix milliseconds, user)
//
// It ends between 1 and 1.1 times its TTL after its last use on any member. A member that sees a
// use records a later end in the replicated state, at most once in a twentieth of the TTL. Logins
// of one user within such a period get the same token, so no user can make many of them.
//
// Ends are times of day, as those of JWTs and certificates are. If the clocks of two members
// differ, a token ends that much earlier or later.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/auth/jwt.h"
#include "server/auth/service_accounts.h"
#include "server/auth/settings.h"
#include "server/kv/login.h"
#include "server/kv/users.h"
#include "storage/mutex.h"

namespace kv {
class KvMachine;
}

namespace kv::auth {

class Tokens {
 public:
  struct Parts {  // All outlive it.
    const KvMachine* machine = nullptr;
    uint64_t cluster_id = 0;
    const JwtKeys* jwt = nullptr;                 // If the settings ask for JWTs.
    ServiceAccounts* service_accounts = nullptr;  // May be null.
  };
  Tokens(Settings settings, const Parts& parts) : settings_(std::move(settings)), parts_(parts) {}

  // If this cluster has no signing key yet, returns the command that gives it one.
  std::optional<std::string> MissingKeyCommand() const;
  // May take milliseconds.
  absl::StatusOr<std::string> Issue(const Login& login, absl::Time now);

  // Counts as a use. Returns Login::Invalid() if the token is not genuine or has ended by time.
  // Rights checks whether the user still has the same password.
  Login Use(const std::string& token, absl::Time now);
  // The revision of users and roles that the token names, whether or not it is genuine. 0: none.
  static uint64_t RevisionOf(const std::string& token);

  // Call it several times a second, and propose the command if there is one. It is returned again
  // until the state shows its effect.
  std::optional<std::string> ExtensionCommand(absl::Time now);

 private:
  struct Known {
    Login login;
    absl::Time end;
    uint64_t id = 0;  // 0: a use does not extend it.
  };
  absl::Duration period() const { return settings_.token_ttl / 20; }
  absl::Time EndAfterUse(absl::Time now) const;
  Login Extend(Known& known, absl::Time now) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  std::optional<Known> VerifyOwn(const std::string& token) const;
  std::optional<Known> VerifyJwt(const std::string& token, absl::Time now) const;

  const Settings settings_;
  const Parts parts_;

  Mutex mutex_;
  // Genuine tokens, so that each is verified once.
  std::unordered_map<std::string, Known> known_ ABSL_GUARDED_BY(mutex_);
  size_t known_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  TokenEnds unshared_ ABSL_GUARDED_BY(mutex_);
  // The JWTs of the current second, by user and revision, so that each is signed once.
  std::map<std::pair<std::string, uint64_t>, std::string> signed_ ABSL_GUARDED_BY(mutex_);
  int64_t signed_second_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace kv::auth
