// Logins need data from outside the cluster: the keys for JWTs, and on Kubernetes the password of
// root and the keys of service accounts. It keeps those current on the platform's worker.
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
  // Both outlive it.
  LoginSources(Runtime* runtime, const auth::Settings* settings)
      : runtime_(runtime), settings_(settings) {}
  // Stops the platform's worker, because that has tasks of this object.
  ~LoginSources() {
    if (worker_ != nullptr) worker_->Stop();
  }

  // Fails if a file that the operator has named is invalid. `platform` must outlive this object.
  absl::Status Start(const Platform* platform);

  // Null unless the settings ask for them.
  const auth::JwtKeys* jwt() const { return jwt_ ? &*jwt_ : nullptr; }
  auth::ServiceAccounts* service_accounts() const { return service_accounts_.get(); }

 private:
  void ReadPassword();
  void OnPassword(absl::StatusOr<kube::Secret::Content> content);
  void FetchKeys();
  absl::Status UseKeys(const absl::StatusOr<kube::ApiAnswer>& answer);

  Runtime* const runtime_;
  const auth::Settings* const settings_;
  const Platform* platform_ = nullptr;
  kube::Worker* worker_ = nullptr;  // Null: nothing comes from Kubernetes.
  std::optional<auth::JwtKeys> jwt_;
  std::unique_ptr<auth::ServiceAccounts> service_accounts_;

  // Of the worker.
  absl::Status password_result_;
  absl::Status keys_result_;
  absl::Duration keys_fetched_ = -absl::InfiniteDuration();
};

}  // namespace kv
