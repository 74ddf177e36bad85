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

  // Installs the keys in `key_set`, the response of /openid/v1/jwks. The expected issuer comes from
  // `own_token`, this pod's token. Fails if kvd's audience is also the API server's.
  absl::Status SetKeys(const std::string& key_set, std::string_view own_token);
  // Returns whether Verify has seen a token signed by an unknown key, and resets that flag.
  bool TakeKeyMissed() { return key_missed_.exchange(false); }

  // Checks signature and claims; the caller checks the times. The token needs an expiry, and kvd as
  // its only audience, so that it cannot be replayed between kvd and another service.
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
