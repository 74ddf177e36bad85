#include "server/process/login_sources.h"

#include <spdlog/spdlog.h>

#include <utility>

#include "base/sha256.h"
#include "base/status.h"
#include "server/auth/secrets.h"
#include "server/tls/credentials.h"

namespace kv {
namespace {

constexpr char kPasswordEntry[] = "password";
constexpr char kKeySetPath[] = "/openid/v1/jwks";
constexpr absl::Duration kPasswordPoll = absl::Seconds(5);
// Rate limit for FetchKeys, because anybody can trigger a fetch with a token of an unknown key.
constexpr absl::Duration kKeysPoll = absl::Seconds(2);
constexpr absl::Duration kKeysAge = absl::Minutes(5);

}  // namespace

absl::Status LoginSources::Start() {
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

void LoginSources::ReadPassword() {
  platform_->root_secret->Read([this](const auto& read) { OnPassword(read); });
}

void LoginSources::OnPassword(absl::StatusOr<kube::Secret::Content> content) {
  absl::Status result = content.status();
  if (absl::IsAborted(result)) return ReadPassword();
  if (result.ok()) {
    const std::string& path = settings_->root_password_file;
    const std::string own = tls::ReadKeyFile(path).value_or(tls::File()).content;
    std::string& password = content->data[kPasswordEntry];
    if (password.empty()) {
      password = own.empty() ? HexOf(auth::RandomSecret()) : own;
      return platform_->root_secret->Write(*content,
                                           [this](const auto& written) { OnPassword(written); });
    }
    if (password != own) result = tls::WriteKeyFile({path, password});
  }
  if (std::exchange(password_result_, result) != result && !result.ok()) {
    spdlog::warn("cannot use the Secret {} for the password of root: {}",
                 platform_->root_secret->name(), Message(result));
  }
  platform_->worker.loop().PostAfter(kPasswordPoll, [this] { ReadPassword(); });
}

void LoginSources::FetchKeys() {
  const auto later = [this] {
    platform_->worker.loop().PostAfter(kKeysPoll, [this] { FetchKeys(); });
  };
  const bool fresh = keys_result_.ok() && runtime_->Uptime() - keys_fetched_ < kKeysAge;
  if (!service_accounts_->TakeKeyMissed() && fresh) return later();
  keys_fetched_ = runtime_->Uptime();
  platform_->client->Get(kKeySetPath, [this, later](const auto& answer) {
    const absl::Status result = UseKeys(answer);
    if (std::exchange(keys_result_, result) != result && !result.ok()) {
      spdlog::warn("cannot use {} for the logins of service accounts: {}", kKeySetPath,
                   Message(result));
    }
    later();
  });
}

absl::Status LoginSources::UseKeys(const absl::StatusOr<kube::ApiAnswer>& answer) {
  RETURN_IF_ERROR(answer.status());
  if (answer->code != 200) return absl::UnavailableError(kube::Describe(*answer));
  ASSIGN_OR_RETURN(const std::string own_token, platform_->client->token());
  return service_accounts_->SetKeys(answer->body, own_token);
}

}  // namespace kv
