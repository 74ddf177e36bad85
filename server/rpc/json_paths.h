// The HTTP paths of etcd's JSON API.
#pragma once

#include <string_view>
#include <vector>

namespace kv::api {

struct JsonPath {
  std::string_view path;    // After /v3/.
  std::string_view method;  // package.Service.Method
};

std::vector<JsonPath> JsonPaths();

}  // namespace kv::api
