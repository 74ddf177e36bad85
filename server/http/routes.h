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

struct HttpRequest {
  std::string path;  // Without the query; percent encoding is decoded here and in the query.
  std::multimap<std::string, std::string, std::less<>> query;
};

struct HttpResponse {
  int code = 200;
  std::string body;
  std::string_view content_type = "text/plain; charset=utf-8";         // A literal.
  std::vector<std::pair<std::string_view, std::string>> headers = {};  // The names are literals.
};

// Called once, from any thread, also after the client disconnected or the server stopped.
using HttpRespond = absl::AnyInvocable<void(HttpResponse) &&>;
// Runs on the connection's loop and must not block.
using HttpHandler = std::function<void(const HttpRequest& request, HttpRespond respond)>;
// By path. A route that ends with '/', other than "/", matches every path with one more segment.
using HttpRoutes = std::unordered_map<std::string, HttpHandler>;

}  // namespace kv::api
