// Converts a protobuf-encoded Kubernetes object to YAML.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace kv {

// Field names and values match `kubectl get -o yaml`, and fields that are missing from fields.txt
// appear under their number. `value` may be arbitrary bytes; the result is nullopt unless it is a
// Kubernetes object. The output is UTF-8 without control characters other than newlines, and may be
// truncated once it reaches `bytes_max` bytes.
std::optional<std::string> KubernetesYaml(std::string_view value, size_t bytes_max);

}  // namespace kv
