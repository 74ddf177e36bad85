// Verifies the tokens that Kubernetes gives to pods, with the public keys of its API server. While
// the API server is unreachable, the known keys stay in use. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "server/auth/jwt.h"

namespace kv::auth {

class ServiceAccounts {
 public:
  explicit ServiceAccounts(std::string audience) : audience_(std::move(audience)) {}

  // Takes the document /openid/v1/jwks. The token of this pod tells the issuer, and the audiences
  // of the API server.
  absl::Status SetKeys(const std::string& key_set, std::string_view own_token);
  // Whether a token with an unknown key has arrived since the last call.
  bool TakeKeyMissed() { return key_missed_.exchange(false); }

  // Checks everything but the current time. The token must expire, and kvd must be its only
  // audience. Otherwise another receiver could log in to kvd with it, or kvd to that receiver.
  bool Verify(std::string_view token, const Claims& claims);

 private:
  struct Issuer {
    std::string name;
    JwtKeys keys;
  };
  std::shared_ptr<const Issuer> issuer();

  const std::string audience_;
  std::atomic<bool> key_missed_ = false;
  Mutex mutex_;
  std::shared_ptr<const Issuer> issuer_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::auth
