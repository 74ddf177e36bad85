// Plain HTTP routes: a GET or HEAD request comes in, a response goes out.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "absl/functional/any_invocable.h"

namespace kv::api {

struct Call;

struct HttpRequest {
  std::string path;  // Without the query. `path` and `query` are percent-decoded.
  std::multimap<std::string, std::string, std::less<>> query;
  // The caller's context, which is valid as long as the request's HttpRespond callback exists. Null
  // for an in-process request.
  const Call* call = nullptr;
};

struct HttpResponse {
  int code = 200;
  std::string body;
  std::string_view content_type = "text/plain; charset=utf-8";         // Must be a literal.
  std::vector<std::pair<std::string_view, std::string>> headers = {};  // Names must be literals.
};

// Sends the response. Call it once, from any thread, even if the client or the server is gone.
using HttpRespond = absl::AnyInvocable<void(HttpResponse) &&>;
// Runs on the connection's loop and must not block.
using HttpHandler = std::function<void(const HttpRequest& request, HttpRespond respond)>;
// The handlers by path. A key such as "/a/" also matches "/a/b", but "/" matches only itself.
using HttpRoutes = std::unordered_map<std::string, HttpHandler>;

}  // namespace kv::api
