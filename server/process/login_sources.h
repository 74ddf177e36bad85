// Logins need data from outside the cluster: the keys for JWTs, and on Kubernetes the password of
// root and the keys of service accounts. This class keeps them current on the platform's worker.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "server/auth/jwt.h"
#include "server/auth/service_accounts.h"
#include "server/auth/settings.h"
#include "server/process/platform.h"

namespace kv {

class LoginSources {
 public:
  // The arguments must outlive this object.
  LoginSources(Runtime* runtime, const auth::Settings* settings, Platform* platform)
      : runtime_(runtime), settings_(settings), platform_(platform) {}
  ~LoginSources() { platform_->worker.Stop(); }  // The worker's tasks capture `this`.

  absl::Status Start();  // Fails if a file that the operator has named is invalid.

  // Each returns null if its login method is not configured.
  const auth::JwtKeys* jwt() const { return jwt_ ? &*jwt_ : nullptr; }
  auth::ServiceAccounts* service_accounts() const { return service_accounts_.get(); }

 private:
  void ReadPassword();
  void OnPassword(absl::StatusOr<kube::Secret::Content> content);
  void FetchKeys();
  absl::Status UseKeys(const absl::StatusOr<kube::ApiAnswer>& answer);

  Runtime* const runtime_;
  const auth::Settings* const settings_;
  Platform* const platform_;
  std::optional<auth::JwtKeys> jwt_;
  std::unique_ptr<auth::ServiceAccounts> service_accounts_;

  // Only the worker uses these fields.
  absl::Status password_result_;
  absl::Status keys_result_;
  absl::Duration keys_fetched_ = -absl::InfiniteDuration();
};

}  // namespace kv
