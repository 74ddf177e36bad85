#include "server/member/kube/api_client.h"

#include <fmt/format.h>

#include <nlohmann/json.hpp>
#include <utility>

#include "base/file.h"
#include "base/status.h"

namespace kv::kube {
namespace {

constexpr std::string_view kAccount = "/var/run/secrets/kubernetes.io/serviceaccount";
// The limit for a response. It leaves a margin above the 1.5 MiB limit of a Kubernetes object.
constexpr size_t kAnswerBytesMax = size_t{4} << 20;

}  // namespace

std::string Describe(const ApiResponse& answer) {
  const nlohmann::json status =
      nlohmann::json::parse(answer.body, nullptr, /*allow_exceptions=*/false);
  const bool has_message =
      status.is_object() && status.contains("message") && status["message"].is_string();
  return fmt::format("HTTP {}{}", answer.code,
                     has_message ? fmt::format(": {}", status["message"].get<std::string>()) : "");
}

std::optional<std::string> ReadPlatformFile(const std::string& path) {
  absl::StatusOr<std::string> content = ReadWholeFile(path);
  if (!content.ok()) return std::nullopt;
  std::string text = *std::move(content);
  while (!text.empty() && (text.back() == '\n' || text.back() == ' ')) text.pop_back();
  return text;
}

absl::StatusOr<ApiClientOptions> InClusterOptions(
    const std::function<std::string(const char* variable)>& environment) {
  const std::string host = environment("KUBERNETES_SERVICE_HOST");
  const std::string port = environment("KUBERNETES_SERVICE_PORT");
  if (host.empty() || port.empty()) {
    return FailedPrecondition(
        "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set: not running in a pod");
  }
  const bool ipv6 = host.find(':') != std::string::npos;
  return ApiClientOptions{.url = fmt::format("https://{}:{}", ipv6 ? "[" + host + "]" : host, port),
                          .ca_file = fmt::format("{}/ca.crt", kAccount),
                          .token_file = fmt::format("{}/token", kAccount)};
}

ApiClient::ApiClient(Worker* worker, ApiClientOptions options)
    : worker_(worker),
      options_(std::move(options)),
      http_({.ca_file = options_.ca_file,
             .timeout = options_.timeout,
             .response_bytes_max = kAnswerBytesMax,
             .cancelled = &worker->stopping()}) {}

absl::StatusOr<std::string> ApiClient::token() const {
  std::optional<std::string> token = ReadPlatformFile(options_.token_file);
  if (token && !token->empty()) return *std::move(token);
  return Unavailable("cannot read the token {}", options_.token_file);
}

void ApiClient::Get(const std::string& path, Done done) {
  worker_->Run([this, path] { return Send({.url = options_.url + path}); }, std::move(done));
}

void ApiClient::Patch(const std::string& path, std::string body, Done done) {
  HttpClient::Request request{.method = "PATCH",
                              .url = options_.url + path,
                              .headers = {"Content-Type: application/merge-patch+json"},
                              .body = std::move(body)};
  worker_->Run([this, request = std::move(request)] { return Send(request); }, std::move(done));
}

absl::StatusOr<ApiResponse> ApiClient::Send(HttpClient::Request request) const {
  ASSIGN_OR_RETURN(const std::string bearer, token());
  request.headers.push_back("Authorization: Bearer " + bearer);
  absl::StatusOr<ApiResponse> answer = http_.Send(request);
  if (answer.ok()) return answer;
  return Unavailable("request to the API server at {} failed: {}", options_.url,
                     Message(answer.status()));
}

}  // namespace kv::kube
