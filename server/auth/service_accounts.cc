#include "server/auth/service_accounts.h"

#include <algorithm>

#include "base/status.h"

namespace kv::auth {

absl::Status ServiceAccounts::SetKeys(const std::string& key_set, std::string_view own_token) {
  const std::optional<Claims> own = PeekClaims(own_token);
  if (!own || own->issuer.empty()) {
    return absl::FailedPreconditionError("the token of this pod names no issuer");
  }
  if (std::ranges::count(own->audiences, audience_) > 0) {
    return FailedPrecondition(
        "--auth-kubernetes={} is the audience of the API server; choose another name", audience_);
  }
  ASSIGN_OR_RETURN(JwtKeys keys, JwtKeys::FromKeySet(key_set));
  const MutexLock lock(mutex_);
  issuer_ = std::make_shared<Issuer>(Issuer{own->issuer, std::move(keys)});
  return absl::OkStatus();
}

std::shared_ptr<const ServiceAccounts::Issuer> ServiceAccounts::issuer() {
  const MutexLock lock(mutex_);
  return issuer_;
}

bool ServiceAccounts::Verify(std::string_view token, const Claims& claims) {
  const std::shared_ptr<const Issuer> known = issuer();
  if (known == nullptr || claims.issuer != known->name ||
      claims.expires == absl::InfiniteFuture() || claims.audiences.size() != 1 ||
      claims.audiences.front() != audience_ ||
      !claims.subject.starts_with("system:serviceaccount:")) {
    return false;
  }
  if (known->keys.Verify(token)) return true;
  key_missed_ = true;
  return false;
}

}  // namespace kv::auth
