// Parsing and formatting for plain calls. A plain call is a request that is not gRPC: it goes to a
// JSON method or to a route (routes.h), over HTTP/1 or HTTP/2. Status codes, headers and error
// bodies are those of etcd's JSON gateway.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/net/http/grpc_wire.h"
#include "server/net/http/routes.h"

namespace kv::api {

// Incrementally splits a request body into JSON objects by counting brackets. It doesn't validate:
// invalid text is also passed on as a message, which the JSON parser then rejects.
class JsonSplitter {
 public:
  // Treats the body as a stream of objects. By default, text after the first object is ignored.
  void AcceptMany() { accepts_many_ = true; }
  // Doesn't split the body, so the JSON parser sees all of it and must limit its depth.
  void KeepWhole() { keeps_whole_ = true; }
  // Adds complete objects to `messages`. Fails if an object exceeds `bytes_max`.
  absl::Status Add(std::string_view bytes, size_t bytes_max, MessageDeframer& messages);
  // Call this at the end of the body. An empty body counts as {}, unless AcceptMany was called.
  void Finish(MessageDeframer& messages);
  size_t bytes() const { return text_.empty() ? 0 : text_.capacity(); }

 private:
  size_t Scan(std::string_view bytes);  // Returns how many bytes belong to the current object.
  void Emit(MessageDeframer& messages);

  std::string text_;
  size_t received_ = 0;  // The bytes received since the end of the last object.
  int depth_ = 0;
  bool in_string_ = false;
  bool escaped_ = false;
  bool accepts_many_ = false;
  bool keeps_whole_ = false;
  bool ignores_rest_ = false;  // The rest of the body is ignored.
};

// The additional state of a non-gRPC call.
struct PlainHttp {
  // Sets `code` and `headers` for the first output of a JSON method.
  void BeginJson(const absl::Status& status);
  std::string ErrorBody(const absl::Status& status) const;
  // Adds the CORS headers if `allowed` contains the request's origin or "*".
  void AddCors(const std::vector<std::string>& allowed);

  std::string target;  // Path and query.
  std::string origin;
  bool same_origin = false;  // The browser has sent Sec-Fetch-Site: same-origin.
  JsonSplitter splitter;
  std::optional<absl::Duration> respond_by;  // The uptime at which a route's handler times out.

  int code = 0;  // The HTTP status, or 0 until the response begins.
  std::vector<std::pair<std::string_view, std::string>> headers;  // The names are literals.
  bool streams = false;   // The length of the response is not known in advance.
  std::string last_line;  // An error to send after the current message.
};

HttpRequest ParseTarget(std::string_view target);
// Whether the host part of `authority` (HOST or HOST:PORT) is listed in `allowed`.
bool IsHostAllowed(const std::vector<std::string>& allowed, std::string_view authority);
// Returns the host without the port, and without the brackets around an IPv6 address.
std::string_view HostOfAuthority(std::string_view authority);
// Returns `text` as a quoted JSON string, with U+FFFD in place of invalid UTF-8.
std::string QuoteJson(std::string_view text);

}  // namespace kv::api
