// A blocking client for HTTP and HTTPS, on libcurl.
//
// Each request uses a new connection. The client follows no redirects, uses no proxy, and verifies
// the server's certificate. Thread-safe.
#pragma once

#include <atomic>
#include <cstddef>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace kv {

class HttpClient {
 public:
  struct Options {
    std::string ca_file = {};                   // The only trusted CAs. Empty: those of the system.
    absl::Duration timeout = absl::Seconds(5);  // For a whole request, however slow the server is.
    size_t response_bytes_max = size_t{4} << 20;
    // When this becomes true, requests fail within a tenth of a second. May be null.
    const std::atomic<bool>* cancelled = nullptr;
  };
  struct Request {
    std::string method = "GET";
    std::string url;
    std::vector<std::string> headers = {};  // Each is "Name: value".
    std::string body = {};
  };
  struct Response {
    int code = 0;  // HTTP status.
    std::string body;
  };

  explicit HttpClient(Options options) : options_(std::move(options)) {}

  // Returns the response, whatever its status. An error (UNAVAILABLE) means that there was no
  // complete response, and that the request may have had an effect.
  absl::StatusOr<Response> Send(const Request& request) const;

 private:
  const Options options_;
};

}  // namespace kv
