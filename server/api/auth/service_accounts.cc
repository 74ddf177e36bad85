#include "server/api/auth/service_accounts.h"

#include <algorithm>
#include <functional>
#include <optional>

#include "base/status.h"

namespace kv::auth {
namespace {

// The maximum size of `first_missed_`. Forgetting a token is harmless: its client just gets
// UNAVAILABLE again until the keys have been fetched once more.
constexpr size_t kMissedTokensMax = 10'000;

}  // namespace

bool NamesServiceAccount(const Claims& claims) {
  return claims.subject.starts_with("system:serviceaccount:");
}

void ServiceAccounts::BeginFetch() {
  const MutexLock lock(mutex_);
  ++fetches_;
  key_missed_ = false;
}

absl::Status ServiceAccounts::SetKeys(Source source, const std::string& jwks,
                                      std::string_view own_token) {
  const std::optional<Claims> own = PeekClaims(own_token);
  if (!own) return absl::FailedPreconditionError("this pod's ServiceAccount token is not a JWT");
  if (std::ranges::count(own->audiences, audience_) > 0) {
    return FailedPrecondition(
        "--auth-kubernetes={} is the audience of the API server; choose a different audience",
        audience_);
  }
  ASSIGN_OR_RETURN(JwtKeys keys, JwtKeys::FromKeySet(jwks));
  const bool fetched = source == Source::kFetched;
  const MutexLock lock(mutex_);
  if (fetched || key_set_ == nullptr) {
    key_set_ = std::make_shared<KeySet>(KeySet{std::move(keys), fetched ? fetches_ : 0});
  }
  return absl::OkStatus();
}

std::shared_ptr<const ServiceAccounts::KeySet> ServiceAccounts::key_set() {
  const MutexLock lock(mutex_);
  return key_set_;
}

bool ServiceAccounts::key_missed() {
  const MutexLock lock(mutex_);
  return key_missed_;
}

uint64_t ServiceAccounts::NoteMiss(std::string_view token) {
  const size_t hash = std::hash<std::string_view>()(token);
  const MutexLock lock(mutex_);
  key_missed_ = true;
  if (first_missed_.size() >= kMissedTokensMax) first_missed_.clear();
  return first_missed_.try_emplace(hash, fetches_).first->second;
}

absl::StatusOr<bool> ServiceAccounts::Verify(std::string_view token, const Claims& claims) {
  if (claims.expires == absl::InfiniteFuture() || claims.audiences.size() != 1 ||
      claims.audiences.front() != audience_ || !NamesServiceAccount(claims)) {
    return false;
  }
  const std::shared_ptr<const KeySet> current = key_set();
  if (current == nullptr) {
    return absl::UnavailableError(
        "this member has not been able to fetch the ServiceAccount keys from the Kubernetes API "
        "server");
  }
  if (current->keys.Verify(token)) return true;
  // The signature is wrong if the token names a known key. Otherwise the key may be new, so ask the
  // client to retry until the keys have been fetched again.
  if (current->keys.HasKeyIdOf(token)) return false;
  const uint64_t fetch_at_first_use = NoteMiss(token);
  const bool refetched_since_first_use = fetch_at_first_use < current->fetch;
  if (refetched_since_first_use) return false;
  return absl::UnavailableError(
      "its signing key is unknown, and this member has yet to fetch the current ServiceAccount "
      "keys from the Kubernetes API server");
}

}  // namespace kv::auth
