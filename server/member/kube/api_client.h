// A client for the API server of the Kubernetes cluster in which this pod runs.
//
// Requests and their callbacks run on the Worker. A request takes at most `timeout` in total, even
// if the server hangs or sends very slowly.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/http_client.h"
#include "server/member/kube/worker.h"

namespace kv::kube {

struct ApiClientOptions {
  std::string url;         // https://host:port; http:// in tests.
  std::string ca_file;     // CA certificates to verify the server with.
  std::string token_file;  // Read for each request, because Kubernetes renews the token.
  absl::Duration timeout = absl::Seconds(2);
};

// Options for the service account of this pod. The error names the missing environment variables.
absl::StatusOr<ApiClientOptions> InClusterOptions(
    const std::function<std::string(const char* variable)>& environment);

using ApiResponse = HttpClient::Response;

// Formats a response for logging: the HTTP status and the server's message, if any.
std::string Describe(const ApiResponse& answer);

// Reads a small file and strips trailing whitespace. Returns nullopt if the read fails.
std::optional<std::string> ReadPlatformFile(const std::string& path);

class ApiClient {
 public:
  // `worker` must be stopped before the client is destroyed.
  ApiClient(Worker* worker, ApiClientOptions options);

  // Receives the response, whatever its HTTP status. An error means that no response arrived, in
  // which case the request may still have taken effect.
  using Done = absl::AnyInvocable<void(absl::StatusOr<ApiResponse>) &&>;
  void Get(const std::string& path, Done done);
  // Sends `body` as a JSON merge patch (RFC 7396).
  void Patch(const std::string& path, std::string body, Done done);
  absl::StatusOr<std::string> token() const;  // Reads the bearer token from its file.

 private:
  absl::StatusOr<ApiResponse> Send(HttpClient::Request request) const;

  Worker* const worker_;
  const ApiClientOptions options_;
  const HttpClient http_;
};

}  // namespace kv::kube
