// Finds the parts of a JSON request that protobuf's parser would drop. That parser lets the last of
// two equal fields win, and its errors differ between releases and may quote a password.
#pragma once

#include <google/protobuf/descriptor.h>

#include <string_view>

#include "absl/status/status.h"

namespace kv::api {

// Returns INVALID_ARGUMENT unless `json` is exactly one JSON object in which every value sets a
// different field of `type`, or of a message within it. The error names the field or the position,
// and never quotes a value. Protobuf's parser still has to check the values themselves. `type` must
// not contain maps or well-known types, because they have a JSON syntax of their own.
absl::Status CheckStrictJson(const google::protobuf::Descriptor& type, std::string_view json);

}  // namespace kv::api
