// A client for the API server of the Kubernetes cluster in which this pod runs.
//
// It sends one request at a time, on its own thread, and calls back on that thread. A request takes
// at most `timeout` in total, even if the server hangs or sends very slowly. The destructor aborts
// the current request and drops the waiting ones without a callback.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/runtime/runtime.h"

namespace kv::kube {

struct ApiClientOptions {
  std::string url;                                    // https://host:port; http:// in tests.
  std::map<std::string, std::string> addresses = {};  // IP addresses by host, instead of DNS.
  std::string ca_file;                                // CA certificates to verify the server with.
  std::string token_file;  // Read for each request, because Kubernetes renews the token.
  absl::Duration timeout = absl::Seconds(2);
};

// Options for the service account of this pod. The error names the missing environment variables.
absl::StatusOr<ApiClientOptions> InPod(
    const std::function<std::string(const char* variable)>& environment);

struct ApiAnswer {
  int code = 0;  // HTTP status.
  std::string body;
};

// Text for logs: the HTTP status, and the message of the server if there is one.
std::string Describe(const ApiAnswer& answer);

// Reads a small file without the white space at its end. Returns nothing if it cannot be read.
std::optional<std::string> ReadPlatformFile(const std::string& path);

class ApiClient {
 public:
  // `runtime` must outlive the client.
  ApiClient(Runtime* runtime, ApiClientOptions options);
  ~ApiClient();
  ApiClient(const ApiClient&) = delete;
  ApiClient& operator=(const ApiClient&) = delete;

  // Receives the response, whatever its HTTP status. An error means that there was no response, and
  // that the request may have had an effect.
  using Done = absl::AnyInvocable<void(absl::StatusOr<ApiAnswer>) &&>;
  void Get(std::string path, Done done);
  // A JSON merge patch (RFC 7396).
  void Patch(std::string path, std::string body, Done done);
  absl::StatusOr<std::string> token() const;  // That the client sends. Reads its file.

 private:
  class Running;
  std::unique_ptr<Running> running_;
};

}  // namespace kv::kube
