// Logins need data from outside the cluster: the keys for JWTs, and on Kubernetes the password of
// root and the keys of service accounts. A loop keeps those from Kubernetes current.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "server/auth/jwt.h"
#include "server/auth/service_accounts.h"
#include "server/auth/settings.h"
#include "server/process/platform.h"
#include "server/runtime/loop_handle.h"

namespace kv {

class LoginSources {
 public:
  // Both outlive it.
  LoginSources(Runtime* runtime, const auth::Settings* settings)
      : runtime_(runtime), settings_(settings) {}
  ~LoginSources() {
    handle_->Close();
    if (loop_ != nullptr) loop_->Stop();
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
  std::optional<auth::JwtKeys> jwt_;
  std::unique_ptr<auth::ServiceAccounts> service_accounts_;

  // Of the loop.
  absl::Status password_result_;
  absl::Status keys_result_;
  absl::Duration keys_fetched_ = -absl::InfiniteDuration();
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  std::unique_ptr<Loop> loop_;  // Null: nothing comes from Kubernetes.
};

}  // namespace kv
