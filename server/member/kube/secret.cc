#include "server/member/kube/secret.h"

#include <nlohmann/json.hpp>
#include <utility>

#include "absl/strings/escaping.h"
#include "base/status.h"

namespace kv::kube {
namespace {

absl::StatusOr<Secret::Content> ContentOf(const absl::StatusOr<ApiResponse>& answer) {
  RETURN_IF_ERROR(answer.status());
  if (answer->code == 409) return absl::AbortedError("another process has changed it");
  if (answer->code != 200) return absl::UnavailableError(Describe(*answer));
  absl::Status malformed = absl::UnavailableError("the API server did not return a Secret");
  Secret::Content content;
  try {
    const nlohmann::json object = nlohmann::json::parse(answer->body);
    object.at("metadata").at("resourceVersion").get_to(content.version);
    if (object.contains("data")) object["data"].get_to(content.data);
  } catch (const nlohmann::json::exception&) {
    return malformed;
  }
  for (auto& [key, value] : content.data) {
    if (!absl::Base64Unescape(std::string(value), &value)) return malformed;
  }
  return content;
}

ApiClient::Done WithContent(Secret::Done done) {
  return [done = std::move(done)](const absl::StatusOr<ApiResponse>& answer) mutable {
    std::move(done)(ContentOf(answer));
  };
}

}  // namespace

Secret::Secret(ApiClient* client, std::string_view name_space, std::string_view name)
    : client_(client),
      name_(name),
      path_(fmt::format("/api/v1/namespaces/{}/secrets/{}", name_space, name)),
      config_map_path_(fmt::format("/api/v1/namespaces/{}/configmaps/{}", name_space, name)) {}

void Secret::Read(Done done) { client_->Get(path_, WithContent(std::move(done))); }

void Secret::Write(const Content& content, Done done) {
  nlohmann::json patch = {{"metadata", {{"resourceVersion", content.version}}}};
  for (const auto& [key, value] : content.data) patch["data"][key] = absl::Base64Escape(value);
  client_->Patch(path_, patch.dump(), WithContent(std::move(done)));
}

void Secret::Publish(const std::string& key, const std::string& value,
                     absl::AnyInvocable<void(absl::Status) &&> done) {
  auto report = [done = std::move(done)](const absl::StatusOr<ApiResponse>& answer) mutable {
    std::move(done)(!answer.ok() || answer->code == 200
                        ? answer.status()
                        : absl::UnavailableError(Describe(*answer)));
  };
  client_->Get(config_map_path_, [this, key, value, report = std::move(report)](
                                     const absl::StatusOr<ApiResponse>& answer) mutable {
    if (!answer.ok() || answer->code != 200) return report(answer);
    const nlohmann::json stored =
        nlohmann::json::parse(answer->body, nullptr, /*allow_exceptions=*/false);
    const auto entry = nlohmann::json::json_pointer("/data") / key;
    if (stored.contains(entry) && stored[entry] == value) return report(answer);
    nlohmann::json patch;
    patch[entry] = value;
    client_->Patch(
        config_map_path_,
        patch.dump(-1, ' ', /*ensure_ascii=*/false, nlohmann::json::error_handler_t::replace),
        std::move(report));
  });
}

}  // namespace kv::kube
