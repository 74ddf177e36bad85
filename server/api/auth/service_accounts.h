// Verifies Kubernetes ServiceAccount tokens with the API server's public keys, which AuthLoader
// fetches. While the API server is unreachable, the last known keys stay in use.
//
// The signing key identifies the cluster, and the issuer ("iss") is ignored. The API server accepts
// each of its keys with each of its issuers, but publishes only the first issuer.
//
// The API server may have added a key since the last fetch, so a token with an unknown signing key
// is declared invalid only after a fetch that started after the token's first use. Thread-safe.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "server/api/auth/jwt.h"

namespace kv::auth {

// Whether the claims, which need not be verified, name a ServiceAccount.
bool NamesServiceAccount(const Claims& claims);

class ServiceAccounts {
 public:
  explicit ServiceAccounts(std::string audience) : audience_(std::move(audience)) {}

  // Call it right before each request for the keys. Only one request may run at a time.
  void BeginFetch();
  // Replaces all keys with those in `jwks`, a response from /openid/v1/jwks. Keys that an
  // earlier process saved (kSaved) never replace existing keys. Fails if `own_token`, this pod's
  // token, lists kvd's audience, because kvd would then accept tokens meant for the API server.
  enum class Source { kFetched, kSaved };
  absl::Status SetKeys(Source source, const std::string& jwks, std::string_view own_token);
  bool has_keys() { return key_set() != nullptr; }
  bool key_missed();  // Whether Verify has seen an unknown key since the last BeginFetch.

  // Checks the signature and the claims, except for the validity period, which the caller checks.
  // The token must have an expiry, and kvd must be its only audience, so that it cannot be replayed
  // between kvd and another service. Fails with UNAVAILABLE if the answer depends on keys that this
  // member has not been able to fetch.
  absl::StatusOr<bool> Verify(std::string_view token, const Claims& claims);

 private:
  struct KeySet {
    JwtKeys keys;
    uint64_t fetch = 0;  // The value of `fetches_` when the keys arrived, or 0 for saved keys.
  };
  std::shared_ptr<const KeySet> key_set();
  // Remembers a token whose signing key is unknown. Returns the value that `fetches_` had when the
  // token was first seen.
  uint64_t NoteMiss(std::string_view token);

  const std::string audience_;
  Mutex mutex_;
  std::shared_ptr<const KeySet> key_set_ ABSL_GUARDED_BY(mutex_);
  uint64_t fetches_ ABSL_GUARDED_BY(mutex_) = 0;  // Fetches started so far.
  bool key_missed_ ABSL_GUARDED_BY(mutex_) = false;
  // Maps the hash of a token with an unknown key to the value of `fetches_` when it was first seen.
  std::unordered_map<size_t, uint64_t> first_missed_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::auth
