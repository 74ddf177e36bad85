#include "server/app/auth_loader.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/sha256.h"
#include "base/status.h"
#include "server/api/auth/secrets.h"
#include "server/net/tls/credentials.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

using KeySource = auth::ServiceAccounts::Source;

constexpr char kPasswordEntry[] = "password";
constexpr char kKeySetPath[] = "/openid/v1/jwks";
constexpr char kSavedKeysFile[] = "service-account-keys";
constexpr absl::Duration kPasswordPollInterval = absl::Seconds(5);
// The minimum time between fetches of the ServiceAccount keys. It is a rate limit, because anybody
// can trigger a fetch by sending a token with an unknown signing key.
constexpr absl::Duration kKeysPollInterval = absl::Seconds(2);
constexpr absl::Duration kKeysMaxAge = absl::Minutes(5);

}  // namespace

absl::Status AuthLoader::Start() {
  if (settings_->jwt) {
    ASSIGN_OR_RETURN(jwt_, auth::JwtKeys::Load(*settings_->jwt));
  }
  if (platform_->root_secret != nullptr) {
    ReadPassword();
  } else {
    RETURN_IF_ERROR(tls::ReadKeyFile(settings_->root_password_file).status());
  }
  if (settings_->kubernetes_audience.empty()) return absl::OkStatus();
  service_accounts_ = std::make_unique<auth::ServiceAccounts>(settings_->kubernetes_audience);
  platform_->worker.loop().Post([this] { FetchKeys(); });
  return absl::OkStatus();
}

void AuthLoader::ReadPassword() {
  platform_->root_secret->Read([this](const auto& read) { OnPassword(read); });
}

// Copies the root password from the Kubernetes Secret to the local file. If the Secret is empty,
// first stores the local password in it, or a random one if there is none.
void AuthLoader::OnPassword(absl::StatusOr<kube::Secret::Content> content) {
  absl::Status result = content.status();
  // Our write lost a race with another member's, so read the password that it stored.
  if (absl::IsAborted(result)) return ReadPassword();
  if (result.ok()) {
    const std::string& path = settings_->root_password_file;
    const std::string local_password = tls::ReadKeyFile(path).value_or(tls::File()).content;
    std::string& password = content->data[kPasswordEntry];
    if (password.empty()) {
      password = local_password.empty() ? HexOf(auth::RandomSecret()) : local_password;
      return platform_->root_secret->Write(*content,
                                           [this](const auto& written) { OnPassword(written); });
    }
    if (password != local_password) result = tls::WriteKeyFile({path, password});
  }
  const bool changed = password_result_ != result;
  password_result_ = result;
  if (changed && !result.ok()) {
    spdlog::warn("cannot sync the root password with the Secret {}: {}",
                 platform_->root_secret->name(), Message(result));
  }
  platform_->worker.loop().PostAfter(kPasswordPollInterval, [this] { ReadPassword(); });
}

// The saved keys are read on the caller's thread, because the worker thread may be blocked on the
// API server.
void AuthLoader::OnDiskLocked(const std::string& data_dir) {
  if (service_accounts_ == nullptr) return;
  const std::string path = fmt::format("{}/{}", data_dir, kSavedKeysFile);
  if (const absl::Status loaded = LoadKeys(path); !loaded.ok() && !absl::IsNotFound(loaded)) {
    spdlog::warn("ignoring the saved ServiceAccount keys in {}: {}", path, Message(loaded));
  }
  platform_->worker.loop().Post([this, path] {
    keys_path_ = path;
    SaveKeysAndWarn();
  });
}

absl::Status AuthLoader::LoadKeys(const std::string& path) {
  ASSIGN_OR_RETURN(const std::string key_set, auth::ReadSecretFile(path));
  ASSIGN_OR_RETURN(const std::string own_token, platform_->client->token());
  return service_accounts_->SetKeys(KeySource::kSaved, key_set, own_token);
}

// Runs periodically. Fetches the keys if they are old, if the last fetch failed, or if a token was
// signed with an unknown key.
void AuthLoader::FetchKeys() {
  const auto save_and_poll_again = [this] {
    SaveKeysAndWarn();
    platform_->worker.loop().PostAfter(kKeysPollInterval, [this] { FetchKeys(); });
  };
  const bool fresh = keys_result_.ok() && runtime_->Uptime() - last_fetch_time_ < kKeysMaxAge;
  if (fresh && !service_accounts_->key_missed()) return save_and_poll_again();
  last_fetch_time_ = runtime_->Uptime();
  service_accounts_->BeginFetch();
  platform_->client->Get(kKeySetPath, [this, save_and_poll_again](const auto& answer) {
    keys_result_ = UseKeys(answer);
    save_and_poll_again();
  });
}

absl::Status AuthLoader::UseKeys(const absl::StatusOr<kube::ApiResponse>& answer) {
  RETURN_IF_ERROR(answer.status());
  if (answer->code != 200) return absl::UnavailableError(kube::Describe(*answer));
  ASSIGN_OR_RETURN(const std::string own_token, platform_->client->token());
  RETURN_IF_ERROR(service_accounts_->SetKeys(KeySource::kFetched, answer->body, own_token));
  fetched_keys_ = answer->body;
  return absl::OkStatus();
}

absl::Status AuthLoader::SaveKeys() {
  if (keys_path_.empty() || fetched_keys_ == saved_keys_) return absl::OkStatus();
  if (auth::ReadSecretFile(keys_path_).value_or("") != fetched_keys_) {
    if (absl::Status written = tls::WriteKeyFile({keys_path_, fetched_keys_}); !written.ok()) {
      // Delete the old file, because it may hold a revoked key. Deleting works even on a full disk.
      saved_keys_.clear();
      RemoveFile(WatchedDisk(), keys_path_).IgnoreError();
      return written;
    }
  }
  saved_keys_ = fetched_keys_;
  return absl::OkStatus();
}

void AuthLoader::SaveKeysAndWarn() {
  std::vector<std::string> current_warnings;
  if (const absl::Status saved = SaveKeys(); !saved.ok()) {
    current_warnings.push_back(fmt::format(
        "cannot save the ServiceAccount keys, so a restart will need the Kubernetes API server: {}",
        Message(saved)));
  }
  // Don't warn before OnDiskLocked has loaded the saved keys, because the text depends on them.
  if (!keys_result_.ok() && !keys_path_.empty()) {
    current_warnings.push_back(
        fmt::format("cannot fetch the ServiceAccount keys ({}) from the Kubernetes API server: {}; "
                    "until the fetch succeeds, {}",
                    kKeySetPath, Message(keys_result_),
                    service_accounts_->has_keys()
                        ? "this member uses its cached keys"
                        : "requests with ServiceAccount tokens fail with UNAVAILABLE"));
  }
  const MutexLock lock(mutex_);
  for (const std::string& warning : current_warnings) {
    if (std::ranges::count(warnings_, warning) == 0) spdlog::warn("{}", warning);
  }
  warnings_ = std::move(current_warnings);
}

std::vector<std::string> AuthLoader::warnings() const {
  const MutexLock lock(mutex_);
  return warnings_;
}

}  // namespace kv
