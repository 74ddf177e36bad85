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
absl::StatusOr<ApiClientOptions> InPod(
    const std::function<std::string(const char* variable)>& environment);

using ApiAnswer = HttpClient::Response;

// Text for logs: the HTTP status, and the message of the server if there is one.
std::string Describe(const ApiAnswer& answer);

// Reads a small file without the white space at its end. Returns nothing if it cannot be read.
std::optional<std::string> ReadPlatformFile(const std::string& path);

class ApiClient {
 public:
  // `worker` must be stopped before the client is destroyed.
  ApiClient(Worker* worker, ApiClientOptions options);

  // Receives the response, whatever its HTTP status. An error means that there was no response, and
  // that the request may have had an effect.
  using Done = absl::AnyInvocable<void(absl::StatusOr<ApiAnswer>) &&>;
  void Get(const std::string& path, Done done);
  // Sends `body` as a JSON merge patch (RFC 7396).
  void Patch(const std::string& path, std::string body, Done done);
  absl::StatusOr<std::string> token() const;  // Reads the bearer token from its file.

 private:
  absl::StatusOr<ApiAnswer> Send(HttpClient::Request request) const;

  Worker* const worker_;
  const ApiClientOptions options_;
  const HttpClient http_;
};

}  // namespace kv::kube
