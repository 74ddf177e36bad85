// Turns an object in the protobuf encoding of Kubernetes into YAML. A pure function.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace kv {

// Fields have the names and values that `kubectl get -o yaml` shows. A field that fields.txt lacks
// appears under its number. Returns nothing if `value` is not such an object; any bytes are safe.
// The text is UTF-8, and its only control character is the newline. If it has `bytes_max` bytes or
// more, it may be incomplete.
std::optional<std::string> KubernetesYaml(std::string_view value, size_t bytes_max);

}  // namespace kv
