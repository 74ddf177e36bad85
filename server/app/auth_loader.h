// Loads the external data that authentication needs: JWT keys and, on Kubernetes, the root password
// and the ServiceAccount signing keys. The platform's worker thread keeps them up to date.
//
//   <data>/service-account-keys    the API server's last key set
//
// The saved keys let a member restart while the API server is down. They are public, but anyone who
// can replace them can authenticate as any ServiceAccount. They are therefore stored only on the
// member's volume (whoever can write there controls the member anyway), and never in ConfigMaps,
// snapshots or backups. Each successful fetch replaces the whole set, so a revoked key cannot
// return after a restart.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "server/api/auth/jwt.h"
#include "server/api/auth/service_accounts.h"
#include "server/api/auth/settings.h"
#include "server/app/platform.h"

namespace kv {

class AuthLoader {
 public:
  // The arguments must outlive this object.
  AuthLoader(Runtime* runtime, const auth::Settings* settings, Platform* platform)
      : runtime_(runtime), settings_(settings), platform_(platform) {}
  ~AuthLoader() { platform_->worker.Stop(); }  // The worker's tasks capture `this`.

  absl::Status Start();  // Fails if a configured file is invalid.
  // Loads the saved keys, and allows saving new ones. Call it once the data directory is locked.
  void OnDiskLocked(const std::string& data_dir);
  std::vector<std::string> warnings() const;  // Thread-safe.

  // Each returns null if its authentication method is not configured.
  const auth::JwtKeys* jwt() const { return jwt_ ? &*jwt_ : nullptr; }
  auth::ServiceAccounts* service_accounts() const { return service_accounts_.get(); }

 private:
  void ReadPassword();
  void OnPassword(absl::StatusOr<kube::Secret::Content> content);
  void FetchKeys();
  absl::Status UseKeys(const absl::StatusOr<kube::ApiResponse>& answer);
  absl::Status LoadKeys(const std::string& path);
  absl::Status SaveKeys();
  void SaveKeysAndWarn();

  Runtime* const runtime_;
  const auth::Settings* const settings_;
  Platform* const platform_;
  std::optional<auth::JwtKeys> jwt_;
  std::unique_ptr<auth::ServiceAccounts> service_accounts_;

  // Only the worker uses these fields.
  absl::Status password_result_;
  absl::Status keys_result_;
  absl::Duration last_fetch_time_ = -absl::InfiniteDuration();
  std::string keys_path_;     // Empty until the data directory is locked.
  std::string fetched_keys_;  // The last key set that this process has fetched, if any.
  std::string saved_keys_;    // The key set that the file is known to contain, if any.

  mutable Mutex mutex_;
  std::vector<std::string> warnings_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
