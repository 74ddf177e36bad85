// A blocking client for HTTP and HTTPS, on libcurl.
//
// The client verifies the server's certificate, doesn't follow redirects, and ignores proxy
// environment variables. Thread-safe.
#pragma once

#include <atomic>
#include <cstddef>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/mutex.h"

namespace kv {

class HttpClient {
 public:
  struct Proxy {
    std::string url = {};     // The URL may contain a password. If it is empty, no proxy is used.
    std::string except = {};  // Comma-separated hosts, domains and networks that bypass the proxy.
  };
  struct Options {
    std::string ca_file = {};  // If set, only these CAs are trusted, instead of the system's.
    absl::Duration timeout = absl::Seconds(5);  // The time limit for a whole request.
    size_t response_bytes_max = size_t{4} << 20;
    // An optional flag. Setting it to true makes pending requests fail within 100 ms.
    const std::atomic<bool>* cancelled = nullptr;
    bool reuse_connections = false;
    Proxy proxy = {};
  };
  struct Request {
    std::string method = "GET";
    std::string url;
    std::vector<std::string> headers = {};  // Each header has the form "Name: value".
    std::string body = {};
    // If not zero, the request fails when it transfers less than 1 KiB/s for about this long.
    absl::Duration stall_timeout = absl::ZeroDuration();
  };
  struct Response {
    int code = 0;  // HTTP status.
    std::string body;
    std::map<std::string, std::string> headers = {};  // The names are in lower case.
  };

  explicit HttpClient(Options options) : options_(std::move(options)) {}
  ~HttpClient();

  // Returns the response regardless of its HTTP status. An error (UNAVAILABLE) means that no
  // complete response arrived, although the server may still have executed the request.
  absl::StatusOr<Response> Send(const Request& request) const;

 private:
  // A session is a libcurl multi handle, which owns connections and serves one request at a time.
  void* TakeSession() const;
  void ReturnSession(void* session) const;

  const Options options_;
  mutable Mutex mutex_;
  mutable std::vector<void*> idle_sessions_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
